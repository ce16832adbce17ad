"""On one machine, a framework task is refused if its workers would lack their packages, files or secrets."""

import pytest
from flyteidl2.core.tasks_pb2 import TaskTemplate

from wingbeat.plugins import PermanentPluginError
from wingbeat.plugins.process.frameworks import local_job

OWN = "lab/train:1"


def job_of(kind, custom):
    template = TaskTemplate(type=kind, container={"image": OWN})
    template.custom.update(custom)
    return local_job(template)


def with_image(image):
    pod = {"podSpec": {"containers": [{"name": "main", "image": image}]}}
    return [
        ("dask", {"workers": {"image": image}}),
        ("dask", {"scheduler": {"image": image}}),
        ("ray", {"rayCluster": {"workerGroupSpec": [{"replicas": 1, "k8sPod": pod}]}}),
        ("ray", {"rayCluster": {"headGroupSpec": {"k8sPod": pod}}}),
        ("spark", {"executorPod": pod}),
        ("spark", {"sparkConf": {"spark.kubernetes.container.image": image}}),
        ("spark", {"sparkConf": {"spark.kubernetes.executor.container.image": image}}),
    ]


@pytest.mark.parametrize(("kind", "custom"), with_image("lab/workers:2"))
def test_another_image_is_refused(kind, custom):
    with pytest.raises(PermanentPluginError, match="image lab/workers:2"):
        job_of(kind, custom)


@pytest.mark.parametrize(("kind", "custom"), [*with_image(OWN), *with_image("")])
def test_the_tasks_own_image_is_accepted(kind, custom):
    assert not job_of(kind, custom).ignored


@pytest.mark.parametrize(
    "name",
    [
        "executor.volumes.persistentVolumeClaim.data.mount.path",
        "driver.secretKeyRef.TOKEN",
        "executor.secrets.keys",
        "driver.podTemplateFile",
    ],
)
def test_sparks_volumes_and_secrets_are_refused(name):
    with pytest.raises(PermanentPluginError, match=name):
        job_of("spark", {"sparkConf": {f"spark.kubernetes.{name}": "value"}})


@pytest.mark.parametrize(
    "name", ["namespace", "container.image.pullPolicy", "executor.volumes.emptyDir.spark-local-dir-1.mount.path"]
)
def test_sparks_placement_and_scratch_space_are_ignored(name):
    assert job_of("spark", {"sparkConf": {f"spark.kubernetes.{name}": "value"}}).ignored == [f"spark.kubernetes.{name}"]
