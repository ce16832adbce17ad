"""Pods under a read-only root file system, and beside the server."""

from typing import Any

import pytest
from flyteidl2.core import tasks_pb2

from wingbeat.plugins import PermanentPluginError
from wingbeat.plugins.pod import PodSettings

from .support import template
from .test_build import build

READ_ONLY = PodSettings(default_security_context={"readOnlyRootFilesystem": True})


@pytest.mark.parametrize(
    ("bundle", "given", "mounts", "directory"),
    [
        (True, {}, ["/tmp"], "/tmp"),
        (False, {}, ["/tmp"], None),
        (True, {"workingDir": "/tmp/work"}, ["/tmp"], "/tmp/work"),
        (True, {"volumeMounts": [{"name": "v", "mountPath": "/tmp/"}]}, ["/tmp/"], "/tmp"),
        (True, {"volumeMounts": [{"name": "v", "mountPath": "/data", "readOnly": True}]}, ["/data", "/tmp"], "/tmp"),
        (True, {"volumeMounts": [{"name": "v", "mountPath": "/home/flyte"}]}, ["/home/flyte"], None),
    ],
)
def test_a_read_only_root_leaves_a_place_for_the_code(bundle: bool, given: Any, mounts: Any, directory: Any) -> None:
    task = template()
    task.container.args.extend(["--tgz", "s3://b/code.tgz", "--dest", "."] * bundle)
    base = {"spec": {"containers": [{"name": "default", **given}], "volumes": [{"name": "v", "emptyDir": {}}]}}
    spec = build(task, READ_ONLY, base=base)["spec"]
    (container,) = spec["containers"]
    assert [each["mountPath"] for each in container["volumeMounts"]] == mounts
    assert {each["name"] for each in container["volumeMounts"]} <= {each["name"] for each in spec["volumes"]}
    assert container.get("workingDir") == directory


def test_a_task_cannot_have_the_servers_priority() -> None:
    with pytest.raises(PermanentPluginError, match="only for Wingbeat's own pods"):
        build(base={"spec": {"priorityClassName": "wingbeat-server.flyte"}})


def test_only_an_administrator_gives_tasks_a_priority_of_kubernetes_itself() -> None:
    spec = {"priorityClassName": "system-node-critical"}
    task = tasks_pb2.TaskTemplate(type="python")
    task.k8s_pod.primary_container_name = "primary"
    task.k8s_pod.pod_spec.update(spec | {"containers": [{"name": "primary", "image": "python"}]})
    with pytest.raises(PermanentPluginError, match="system-node-critical is for Kubernetes' own pods"):
        build(task)
    assert build(base={"spec": spec})["spec"]["priorityClassName"] == "system-node-critical"
