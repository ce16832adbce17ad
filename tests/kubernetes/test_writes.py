"""What an action costs the API server: its writes to the TaskAction, counted by the server's own watch."""

from __future__ import annotations

import json
from contextlib import aclosing

import pytest

from wingbeat.engine import Policy
from wingbeat.kubernetes import Client
from wingbeat.kubernetes.watching import follow
from wingbeat.resources import ActionPhase
from wingbeat.resources.taskaction import LABEL_TERMINATION_STATUS
from wingbeat.stores.kubernetes import TASKACTIONS

from .world import World

pytestmark = pytest.mark.kubernetes


async def writes(cluster: World, since: str) -> list[str]:
    """What each write after `since` has brought, until the action is labelled as finished."""
    found = []
    path = TASKACTIONS.path(cluster.namespace)
    async with aclosing(follow(cluster.client, path, since)) as changes:  # type: ignore[type-var]
        async for change in changes:
            if change.type == "BOOKMARK":
                continue
            action = json.loads(bytes(change.object))
            if LABEL_TERMINATION_STATUS in action["metadata"].get("labels", {}):
                return [*found, "labels"]
            found.append(action.get("status", {}).get("pluginPhase", "finalizer"))
    raise AssertionError("the watch ended before the action did")


@pytest.mark.parametrize("ours", [True, False], ids=["ours", "made by Flyte"])
async def test_a_task_in_a_pod_is_three_writes_and_one_more_for_a_finalizer(cluster: World, ours: bool) -> None:
    cluster.policy = Policy(gather_starts=60)
    await cluster.restart()
    action = await cluster.create(finalizer=ours)
    await cluster.report("r1-a0-0", phase="Pending", conditions=[{"type": "PodScheduled", "status": "True"}])
    await cluster.runs()
    record = await cluster.phase(ActionPhase.RUNNING)
    await cluster.writes_outputs()
    await cluster.ends()
    assert await writes(cluster, action.metadata.resource_version) == [
        *([] if ours else ["finalizer"]),
        "PhaseRunning",
        "PhaseSuccess",
        "labels",
    ]
    (attempt,) = await cluster.records.attempts(record.id)
    assert ActionPhase.QUEUED in {span.phase for span in attempt.transitions}, "what was seen before is told"


async def test_a_task_that_ends_at_once_is_two_writes(cluster: World) -> None:
    cluster.policy = Policy(gather_starts=60, gather_runs=60)
    await cluster.restart()
    action = await cluster.create()
    await cluster.runs()
    await cluster.writes_outputs()
    await cluster.ends()
    assert await writes(cluster, action.metadata.resource_version) == ["PhaseSuccess", "labels"]


async def test_a_first_launch_does_not_read_its_pod(cluster, monkeypatch):
    cluster.policy = Policy(gather_starts=60)
    await cluster.restart()
    reads = []

    async def read(name):
        reads.append(name)

    monkeypatch.setattr(cluster.plugin, "_read", read)
    await cluster.create()
    await cluster.runs()
    await cluster.phase(ActionPhase.RUNNING)
    assert reads == []


async def test_a_pod_that_the_cache_lacks_is_adopted_when_its_creation_is_refused(cluster, monkeypatch):
    cluster.policy = Policy(gather_starts=60)
    await cluster.restart()
    await cluster.create()
    await cluster.pod()
    await cluster.stop()
    await cluster.runs()
    cluster.new_engine()
    monkeypatch.setattr(cluster.plugin, "_cached", lambda name: None)
    monkeypatch.setattr(cluster.plugin, "_still_going", lambda uid: None)
    await cluster.start()
    await cluster.phase(ActionPhase.RUNNING)
    assert await cluster.pods() == ["r1-a0-0"]


async def test_a_lease_request_does_not_queue_behind_other_requests(client, namespace):
    async with Client(client.credentials, in_flight=0) as saturated:
        leases = await saturated.request("GET", f"/apis/coordination.k8s.io/v1/namespaces/{namespace}/leases")
    assert json.loads(leases)["items"] == []
