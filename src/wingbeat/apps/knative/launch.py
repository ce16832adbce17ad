"""Puts `wingbeat.sdk.runtime.app_init` in front of the SDK's `fserve`, when a Service is written. Pure.

That is no part of a revision's hash, so an upgrade makes no new revision. A Service that an earlier release wrote keeps
its template, with that release's init process or none, until the app is deployed with a change, unless that template
hides files of the image.
"""

from __future__ import annotations

import base64
import copy
import functools
import json
from pathlib import Path

from wingbeat.apps import shutdown
from wingbeat.apps.backend import Revision
from wingbeat.apps.knative.objects import GRACE, NUMBER
from wingbeat.apps.knative.template import MOUNT_VOLUME, Json, primary_container
from wingbeat.apps.mounts import with_final_slashes
from wingbeat.apps.specs import parse
from wingbeat.sdk.bundle import bundle, library
from wingbeat.sdk.runtime import app_init

INIT = "wingbeat.dev/init"
"""On a template that has the init process: whether its revision `replaces` another, or was the `first`."""
SIDECAR = "wingbeat-files"
READINESS_PORT = 28012
UNROUTE_SECONDS = 30
"""Knative keeps a terminating pod's app running for at least this long, and the pod's grace period includes that."""
PROXY_PORTS = {"serving": [8012, 8013, 8112], "other": [8022, 9090]}
"""Of Knative's queue-proxy: those for HTTP/1, h2c and TLS, and those of its admin and metrics servers."""
_VOLUMES = "/.wingbeat"


def template(revision: Revision, current: Json) -> Json:
    """`current` is the Service's template now, and empty for a new one."""
    if revision.argv[:1] != ("fserve",):  # Nothing is known about the image, not even that it has Python.
        return revision.template
    result = copy.deepcopy(revision.template)
    own = primary_container(result["spec"], parse(revision.spec).pod.primary_container_name)
    part = "command" if own.get("command") else "args"  # The image's entry point stays in front.
    covered = [each for each in own.get("volumeMounts") or [] if each["name"].startswith(MOUNT_VOLUME)]
    before = current.get("metadata") or {}
    role = "replaces" if current else "first"
    written: list[str] = []
    if (before.get("labels") or {}).get(NUMBER) == str(revision.number):
        role = (before.get("annotations") or {}).get(INIT, "first" if covered else "")
        by_name = {each.get("name"): each for each in current["spec"]["containers"]}
        written = by_name.get(own["name"], {}).get(part) or []
    if not role:
        return revision.template

    seconds = shutdown.exit_seconds(revision.timeouts)
    annotations = result.setdefault("metadata", {}).setdefault("annotations", {})
    annotations[INIT] = role
    if GRACE in annotations:
        annotations[GRACE] = str(int(UNROUTE_SECONDS + revision.timeouts.request + seconds))
    port = 0 if own.get("readinessProbe") else READINESS_PORT + (revision.port == READINESS_PORT)
    if port:
        timing = {"periodSeconds": 1, "timeoutSeconds": 2, "failureThreshold": 3}
        own["readinessProbe"] = {"httpGet": {"path": "/", "port": port}, **timing}
    settings = {
        "readiness_port": port,
        "h2c": revision.h2c,
        "replaces": role == "replaces",
        "proxy_ports": PROXY_PORTS,
        "drain_seconds": drain_seconds(revision.timeouts.request, result["spec"]["timeoutSeconds"]),
        "exit_seconds": seconds,
        "out_of_time": shutdown.out_of_time(seconds),
        "folders": {each["mountPath"]: f"{_VOLUMES}/{each['name']}" for each in covered},
        "copied": f"{_VOLUMES}/{SIDECAR}/copied" if covered else "",
        "startup": _startup_files(),
    }
    # In base64 for the same reasons as the bundle.
    init = [
        "python3",
        "-ISc",
        *bundle(Path(app_init.__file__)),
        base64.b64encode(json.dumps(settings).encode()).decode(),
    ]
    volumes = [each.get("mountPath", "") for each in own.get("volumeMounts") or []]
    command = with_final_slashes(own[part], volumes)
    if with_final_slashes(written[len(init) :], volumes) == command:
        # Any change would replace the revision's pods.
        init, command = written[: len(init)], written[len(init) :]
    own[part] = [*init, *command]
    if covered:
        _add_sidecar(result["spec"], own, {part: init}, [each["name"] for each in covered])
        own["ports"] = own.get("ports") or [{"containerPort": revision.port}]  # It marks the container that serves.
    return result


@functools.cache
def _startup_files() -> dict[str, str]:
    """For `app_init.extend_to_children`."""
    runtime = Path(app_init.__file__).parent
    files = {
        "sitecustomize.py": (runtime.with_name("startup") / "sitecustomize.py").read_bytes(),
        "patches": library(runtime / "app_patches.py"),
    }
    return {name: base64.b64encode(content).decode() for name, content in files.items()}


def without_programs(current: Json) -> Json:
    """A stand-in for the template `current`, from which `template` takes over nothing but its role."""
    before = current.get("metadata") or {}
    role = (before.get("annotations") or {}).get(INIT, "first")
    return {"metadata": {"labels": before.get("labels"), "annotations": {INIT: role}}, "spec": {"containers": []}}


def drain_seconds(request: float, grace: float) -> float:
    """How long SIGTERM waits for open requests: the request timeout, if the app can then still exit within `grace`.
    Knative takes that from the template's timeout."""
    return max(0.0, min(request, grace - UNROUTE_SECONDS - shutdown.SHORT_SECONDS))


def _add_sidecar(pod: Json, own: Json, command: Json, volumes: list[str]) -> None:
    """It sees the image's folders, because it mounts the volumes elsewhere. Init containers need a feature flag."""
    mounts = [{"name": name, "mountPath": f"{_VOLUMES}/{name}"} for name in (SIDECAR, *volumes)]
    inherited: Json = {name: own[name] for name in ("image", "imagePullPolicy", "securityContext") if name in own}
    resources = {"requests": {"cpu": "10m", "memory": "32Mi"}, "limits": {"cpu": "1", "memory": "256Mi"}}
    sidecar: Json = {"name": SIDECAR, **inherited, **command, "volumeMounts": mounts, "resources": resources}
    pod["containers"].append(sidecar)
    pod["volumes"].append({"name": SIDECAR, "emptyDir": {}})
    own["volumeMounts"].append(mounts[0])
