"""TaskActions in the database, and their pods in a cluster."""

from __future__ import annotations

from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from wingbeat.kubernetes import Client
from wingbeat.plugins.pod import PodSettings
from wingbeat.resources import ActionPhase, RunId
from wingbeat.server.kubernetes.cluster_actions import DatabaseActions

from .world import RUN, World, idle_world

pytestmark = pytest.mark.kubernetes


class InDatabase(World):
    def new_store(self) -> DatabaseActions:
        return DatabaseActions(self.database)

    def new_engine(self, settings: PodSettings | None = None) -> None:
        super().new_engine(PodSettings(disable_inject_owner_references=True))

    async def close(self) -> None:
        self.store.close()


@pytest.fixture
async def cluster(client: Client, namespace: str, tmp_path: Path) -> AsyncIterator[World]:
    async with idle_world(client, namespace, tmp_path, InDatabase) as it:
        await it.start()
        yield it
        await it.stop()


async def test_runs_of_one_name_have_pods_of_their_own_which_go_with_their_actions(cluster: World) -> None:
    one, two = RUN, RunId("local", "other", "d", RUN.run)
    for run in (one, two):
        await cluster.create(run=run)
    pods = await cluster.until(lambda: _two(cluster), "both have a pod")
    for name in pods:
        await cluster.runs(name)
        await cluster.writes_outputs(name)
        await cluster.ends(name)
    for run in (one, two):
        await cluster.phase(ActionPhase.SUCCEEDED, run.action("a0"))
    assert await cluster.pods() == pods, "their logs are read from them"
    await cluster.store.delete(one.action("a0"))

    async def other_left() -> bool:
        return len(await cluster.pods()) == 1

    await cluster.until(other_left, "the pod of the collected action is gone")


async def _two(cluster: World) -> list[str]:
    found = await cluster.pods()
    return found if len(found) == 2 else []
