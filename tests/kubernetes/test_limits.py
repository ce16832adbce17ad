"""Admission where actions are pods. The test is scheduler and kubelet."""

from __future__ import annotations

import asyncio

import pytest

from wingbeat.execution.flyte_state import KubernetesState, read_kubernetes_state
from wingbeat.resources import ActionPhase
from wingbeat.resources.taskaction import ANNOTATION_QUEUE
from wingbeat.scheduling.budget import Capacity, Queue

from .world import RUN, World, task_action

pytestmark = [pytest.mark.kubernetes]


async def test_a_run_has_no_more_pods_at_work_than_it_allows_whichever_replica_works(cluster: World) -> None:
    for name in ("a", "b", "c"):
        await cluster.create(name, run_limit=2)
        if name != "c":
            await cluster.runs(f"r1-{name}-0")
            await cluster.phase(ActionPhase.RUNNING, RUN.action(name))
    waits = await cluster.phase(ActionPhase.WAITING_FOR_RESOURCES, RUN.action("c"))
    assert "max_action_concurrency (2)" in waits.wait_reason
    await cluster.stop()
    left = await cluster.store.get(RUN.action("c"))
    assert read_kubernetes_state(left.status.plugin_state) == KubernetesState(), "Flyte's executor would begin it"

    cluster.new_engine()
    await cluster.start()
    await cluster.create("d", run_limit=2)
    await cluster.phase(ActionPhase.WAITING_FOR_RESOURCES, RUN.action("d"))
    assert await cluster.pods() == ["r1-a-0", "r1-b-0"]
    await cluster.store.delete(RUN.action("a"))
    await cluster.ends("r1-b-0", exit_code=1)
    assert (await cluster.pod("r1-c-0")) and (await cluster.pod("r1-d-0"))


async def test_a_parent_that_waits_for_a_child_leaves_it_its_turn(cluster: World) -> None:
    parent = await cluster.create(run_limit=1)
    await cluster.runs()
    await cluster.create("child", parent=parent, run_limit=1)
    await cluster.runs("r1-child-0")
    await cluster.create("other", parent=parent, run_limit=1)
    await cluster.phase(ActionPhase.WAITING_FOR_RESOURCES, RUN.action("other"))


async def test_an_urgent_action_behind_a_thousand_others_gets_one_of_the_next_pods(cluster: World) -> None:
    cluster.capacity = Capacity(queues={"urgent": Queue(priority=10)}, pending=5)
    await cluster.restart()
    parent = await cluster.create()
    await cluster.runs()
    await cluster.phase(ActionPhase.RUNNING)
    for first in range(0, 1000, 20):
        await asyncio.gather(*(cluster.create(f"n{number}", parent=parent) for number in range(first, first + 20)))
    urgent = task_action("urgent", storage=cluster.storage, parent=parent)
    urgent.metadata.annotations[ANNOTATION_QUEUE] = "urgent"
    await cluster.add(urgent)
    await cluster.pod("r1-urgent-0")
    pending = [name for name in await cluster.pods() if name.startswith("r1-n")]
    assert len(pending) == 5

    # The pods may not be in any status yet. A new leader counts them all the same, and replaces one that is scheduled.
    await cluster.restart()
    await cluster.runs("r1-urgent-0")
    await cluster.runs(pending[0])
    await cluster.create("other", parent=parent, image="another/image:1")
    await cluster.pod("r1-other-0")

    async def fan_out() -> list[str] | None:
        found = [name for name in await cluster.pods() if name.startswith("r1-n")]
        return found if len(found) > 5 else None

    assert len(await cluster.until(fan_out, "the next pod of the fan-out")) == 6


async def test_overrides_of_one_task_share_its_pending_pods(cluster: World) -> None:
    cluster.capacity = Capacity(pending=3)
    await cluster.restart()
    for number in range(8):
        await cluster.create(f"n{number}", task="train", cpus=f"{100 + number}m", queue=f"api/{number}")
    await cluster.waits("n7", "pending_pods is 3")
    await cluster.create("other", task="report")
    await cluster.pod("r1-other-0")
    assert await cluster.pods() == ["r1-n0-0", "r1-n1-0", "r1-n2-0", "r1-other-0"]


async def test_pods_that_are_never_scheduled_delay_but_do_not_block_smaller_ones(cluster: World, monkeypatch) -> None:
    monkeypatch.setattr("wingbeat.plugins.pod.pending.STALL_SECONDS", 0.1)
    cluster.capacity = Capacity(pending=2)
    await cluster.restart()
    for number in range(4):
        await cluster.create(f"huge{number}", task="train", cpus="1000")
    for number in range(3):
        await cluster.create(f"small{number}", task="train")
    for number in range(3):
        await cluster.runs(f"r1-small{number}-0")
    assert [name for name in await cluster.pods() if "huge" in name] == ["r1-huge0-0", "r1-huge1-0"]


async def passed_by_a_fan_out(cluster: World) -> None:
    """Both pending pods of a fan-out get a node, and an urgent pod does not, as during the scheduler's backoff."""
    cluster.capacity = Capacity(queues={"urgent": Queue(priority=10)}, pending=2)
    await cluster.restart()
    for number in range(8):
        await cluster.create(f"n{number}", task="train")
    await cluster.waits("n7", "pending_pods is 2")
    await cluster.create("urgent", task="report", queue="urgent")
    await cluster.pod("r1-urgent-0")
    for number in range(2):
        await cluster.runs(f"r1-n{number}-0")
        await cluster.phase(ActionPhase.RUNNING, RUN.action(f"n{number}"))


@pytest.mark.parametrize("aborted_sibling", [False, True])
async def test_a_fan_out_that_passes_an_urgent_pod_waits_for_it(cluster: World, monkeypatch, aborted_sibling) -> None:
    monkeypatch.setattr("wingbeat.plugins.pod.pending.YIELD_SECONDS", 600)
    await passed_by_a_fan_out(cluster)
    if aborted_sibling:
        await cluster.create("sibling", task="report", queue="urgent")
        await cluster.pod("r1-sibling-0")
        await cluster.store.delete(RUN.action("sibling"))

        async def is_gone() -> bool:
            return "r1-sibling-0" not in await cluster.pods()

        await cluster.until(is_gone, "the deletion of its pod")
    await cluster.create("other", task="other")
    await cluster.pod("r1-other-0")
    assert await cluster.pods() == ["r1-n0-0", "r1-n1-0", "r1-other-0", "r1-urgent-0"]
    await cluster.runs("r1-urgent-0")
    assert await cluster.pod("r1-n2-0") and await cluster.pod("r1-n3-0")


@pytest.mark.parametrize("aborted", [False, True], ids=["unschedulable", "aborted"])
async def test_an_urgent_pod_that_gets_no_node_delays_a_fan_out_once(cluster: World, monkeypatch, aborted) -> None:
    monkeypatch.setattr("wingbeat.plugins.pod.pending.YIELD_SECONDS", 1)
    await passed_by_a_fan_out(cluster)
    if aborted:
        await cluster.store.delete(RUN.action("urgent"))
    await cluster.pod("r1-n3-0")
    monkeypatch.setattr("wingbeat.plugins.pod.pending.YIELD_SECONDS", 600)
    for number in range(2, 8):
        await cluster.runs(f"r1-n{number}-0")
    await cluster.phase(ActionPhase.RUNNING, RUN.action("n7"))
