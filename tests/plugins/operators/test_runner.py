"""The Dask operator reports a job as running forever once its runner pod is deleted."""

import json
from types import SimpleNamespace

import msgspec
import pytest
from flyteidl2.plugins import dask_pb2
from tests.plugins.pod.support import CONTRACT, context

from wingbeat.kubernetes import ApiError
from wingbeat.plugins.operators import DASK, OperatorPlugin
from wingbeat.plugins.pod import Cluster, PodSettings
from wingbeat.plugins.pod.watch import PodWatch
from wingbeat.resources import ErrorKind, PluginPhase
from wingbeat.storage import ObjectMissing

from .support import task

RUNNING = {"phase": "Running", "containerStatuses": [{"name": "job-runner", "state": {"running": {}}}]}
EVICTED = {**RUNNING, "conditions": [{"type": "DisruptionTarget", "status": "True", "message": "drained"}]}


class EmptyStorage:
    async def existing(self, *uris):
        return set()

    async def get(self, uri, **how):
        raise ObjectMissing(uri)

    head = get


async def look(runner):
    """One look at a running DaskJob. `runner` is its pod in the API server, which no watch has seen."""
    job = {"metadata": {"name": "j", "uid": "u"}, "status": {"jobStatus": "Running", "jobRunnerPodName": "j-runner"}}

    async def request(method, path):
        if found := {"j": job, "j-runner": runner}[path.rpartition("/")[2]]:
            return json.dumps(found).encode()
        raise ApiError(404, "NotFound", "not found")

    client = SimpleNamespace(request=request)
    cluster = Cluster(
        credentials=None,
        client=client,
        storage=EmptyStorage(),
        namespace="flyte",
        contract=CONTRACT,
        settings=PodSettings(),
        secrets=None,
        pods=PodWatch(client, "flyte"),
    )
    seen = msgspec.structs.replace(context(task(DASK, dask_pb2.DaskJob())), state={"DaskJob": "j", "uid": "u"})
    return await OperatorPlugin(DASK, cluster).handle(seen)


@pytest.mark.parametrize(
    ("runner", "message"),
    [
        (None, "pod j-runner no longer exists; it was deleted externally"),
        (
            {"metadata": {"name": "j-runner", "deletionTimestamp": "2026-01-02T03:04:05Z"}, "status": EVICTED},
            "the cluster terminated pod j-runner: drained",
        ),
    ],
    ids=["gone", "terminating"],
)
async def test_a_lost_runner_pod_is_a_system_failure(runner, message):
    transition = await look(runner)
    assert transition.phase is PluginPhase.RETRYABLE_FAILURE
    assert (transition.error.kind, transition.error.message) == (ErrorKind.SYSTEM, message)


async def test_a_runner_pod_that_the_watch_has_not_seen_yet_is_not_lost():
    assert (await look({"metadata": {"name": "j-runner"}, "status": RUNNING})).phase is PluginPhase.RUNNING
