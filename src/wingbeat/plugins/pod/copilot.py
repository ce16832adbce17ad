"""What is beside a raw container: one makes files of the inputs before it starts, one makes outputs of its files after
it has ended. Names, order and volumes are those of Flyte's copilot; the work is done by the script that does it around
containers of one computer, in an image that has the SDK. Pure.

The second one is a side car that the cluster ends once the container has ended. So there is time for the outputs, and
the pod has finished when they are stored. While other containers keep the pod alive, an annotation tells it instead.
"""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any

from wingbeat.execution import TaskExecutionContext
from wingbeat.plugins.common.references import escape
from wingbeat.plugins.container import data_request
from wingbeat.plugins.pod.pods import UPLOADER, Pod
from wingbeat.plugins.pod.settings import CoPilot, Json
from wingbeat.plugins.pod.targets import Target
from wingbeat.sdk import copilot
from wingbeat.sdk.bundle import bundle

DOWNLOADER = "flyte-copilot-downloader"
INPUTS, OUTPUTS, SIGNS = "flyte-inputs", "flyte-outputs", "flyte-copilot"
"""Volumes."""
SIGNS_PATH = "/var/flyte/copilot"
UPLOAD = "wingbeat.dev/upload"
"""The annotation that starts the upload. The uploader reads it from a downward API volume."""
TRIGGER, TRIGGER_PATH = "flyte-upload", "/var/flyte/upload"


def add_copilot(
    found: Target, context: TaskExecutionContext, data: Any, settings: CoPilot, security: Json | None = None
) -> None:
    """`data` is the task's `core.DataLoadingConfig`."""
    request = {**data_request(context, data), "signs": SIGNS_PATH, "trigger": f"{TRIGGER_PATH}/now"}
    paths = {INPUTS: request["input_path"], OUTPUTS: request["output_path"]}
    mounts = [{"name": name, "mountPath": path} for name, path in paths.items()]

    def one(name: str, step: str) -> Json:
        resources = {"cpu": settings.cpu, "memory": settings.memory}
        return {
            "name": name,
            "image": settings.image,
            "command": ["python", "-c", *bundle(Path(copilot.__file__))],
            "args": [escape(json.dumps({**request, "step": step}))],
            "volumeMounts": [*mounts, {"name": SIGNS, "mountPath": SIGNS_PATH}],
            "resources": {"requests": resources, "limits": dict(resources)},
            "terminationMessagePolicy": "FallbackToLogsOnError",
            **({} if security is None else {"securityContext": security}),
        }

    spec = found.spec
    beside = [{**one(UPLOADER, "after"), "restartPolicy": "Always"}, one(DOWNLOADER, "before")]
    spec["initContainers"] = [*beside, *(spec.get("initContainers") or [])]
    spec["volumes"] = [*(spec.get("volumes") or []), *({"name": name, "emptyDir": {}} for name in (*paths, SIGNS))]
    beside[0]["volumeMounts"].append({"name": TRIGGER, "mountPath": TRIGGER_PATH})
    item = {"path": "now", "fieldRef": {"fieldPath": f"metadata.annotations['{UPLOAD}']"}}
    spec["volumes"].append({"name": TRIGGER, "downwardAPI": {"items": [item]}})
    spec["terminationGracePeriodSeconds"] = settings.timeout
    own = next(container for container in spec["containers"] if container["name"] == found.primary)
    own["volumeMounts"] = [*(own.get("volumeMounts") or []), *mounts]


def uploaded(pod: Pod) -> bool:
    """Whether the uploader has done its work. The kubelet restarts it while other containers run."""
    states = (pod.uploader.state, pod.uploader.last_state) if pod.uploader else ()
    return UPLOAD in pod.metadata.annotations and any(
        each.terminated and not each.terminated.exit_code for each in states
    )
