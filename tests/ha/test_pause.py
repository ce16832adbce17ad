"""Pauses with three replicas."""

import signal

import pytest

from .replicas import until

pytestmark = [pytest.mark.ha, pytest.mark.timeout(600)]


async def test_a_pause_made_through_a_standby_holds_across_a_change_of_leader(replicas, node):
    async def through_a_standby(*words):
        standby, *_ = {*replicas.running} - {await replicas.leader()}
        where = "--endpoint", f"http://127.0.0.1:{standby.ports[0]}", "--data-dir", standby.folder
        return await replicas.command("wingbeat", *words, *where)

    async def held(run):
        async with replicas.http() as http:
            runs = (await http.get(f"{replicas.running[0].url}/wingbeat/v1/runs?search={run}")).json()["runs"]
        return runs[0]["note"].startswith("paused: ")  # The engine's own wait reason.

    await replicas.start()
    await through_a_standby("pause", "--server")
    await replicas.flyte("run", "--name", "before", "flock.py", "tick")
    await until(lambda: held("before"))
    await replicas.remove(await replicas.leader(), signal.SIGTERM)
    await replicas.leader()
    await replicas.flyte("run", "--name", "after", "flock.py", "tick")
    await until(lambda: held("after"))
    assert not node.launches
    assert await through_a_standby("resume", "--server") == "Resumed the server.\n"
    await until(lambda: len(node.launches) == 2)
    assert node.launches == {("before", "a0"): 1, ("after", "a0"): 1}
