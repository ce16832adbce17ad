"""Which parts of a pod template apply on one machine. tests/frameworks runs templates through the real client."""

import pytest
from flyteidl2.core.tasks_pb2 import TaskTemplate

from wingbeat.plugins import PermanentPluginError
from wingbeat.plugins.attempt.pods import pod_of, read_pod


def pod(primary, **spec):
    return read_pod({"podSpec": {"containers": [{"name": "main", **primary}], **spec}}, "main")


def test_variables_are_expanded_and_overridden_as_in_kubernetes():
    env = [{"name": "A", "value": "1"}, {"name": "B", "value": "$(A) $$(A) $(C)"}, {"name": "A"}]
    assert {each.key: each.value for each in pod({"env": env}).container.env} == {"A": "", "B": "1 $(A) $(C)"}


def test_the_runtime_class_for_gpus_is_ignored():
    read = pod({}, runtimeClassName="nvidia")
    assert (read.refused, read.ignored) == ([], ["runtimeClassName"])


def test_placement_and_shared_memory_are_reported_as_ignored():
    mounts = [{"name": "shm", "mountPath": "/dev/shm"}]
    read = pod({"volumeMounts": mounts}, volumes=[{"name": "shm", "emptyDir": {}}], tolerations=[{"key": "gpu"}])
    assert (read.refused, read.ignored) == ([], ["tolerations", "volumes"])


@pytest.mark.parametrize(
    ("primary", "spec", "named"),
    [
        ({}, {"containers": [{"name": "db"}, {"name": "main"}]}, "sidecar 'db'"),
        ({}, {"initContainers": [{"name": "fetch"}]}, "init container 'fetch'"),
        ({}, {"runtimeClassName": "gvisor"}, "runtimeClassName"),
        ({"volumeMounts": [{"name": "models", "mountPath": "/m"}]}, {}, "volume 'models' at /m"),
        ({"env": [{"name": "KEY", "valueFrom": {"secretKeyRef": {}}}]}, {}, "secretKeyRef of variable KEY"),
        ({"envFrom": [{"configMapRef": {}}]}, {}, "envFrom"),
        ({"resources": {"limits": {"google.com/tpu": "1"}}}, {}, "resource google.com/tpu"),
    ],
)
def test_what_needs_a_cluster_is_refused_by_name(primary, spec, named):
    with pytest.raises(PermanentPluginError, match=f"task train needs Kubernetes for: {named}\\."):
        pod(primary, **spec).check("train")


def test_a_template_of_the_cluster_is_refused_because_its_variables_and_volumes_are_unknown():
    with pytest.raises(PermanentPluginError, match="needs Kubernetes for: the cluster's PodTemplate 'prod'"):
        pod_of(TaskTemplate(metadata={"pod_template_name": "prod"})).check("train")
