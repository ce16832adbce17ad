"""A server that ends, in whatever way, and the one after it."""

from __future__ import annotations

import asyncio
import os
import shutil
import signal
import sys
from pathlib import Path

from local_support import HELLO, House, revision, until

from wingbeat.machine.system.processes import ProcessTable


def pids(house: House) -> set[int]:
    """Of the replicas."""
    processes = ProcessTable.read(house.marker).by_pid.values()
    return {process.pid for process in processes if process.token.startswith("app.")}


async def test_a_running_app_is_found_again_with_the_same_processes(house: House) -> None:
    async with house.open(keep=True) as backend:
        await backend.apply(revision())
        await house.ready()
        before = await house.plane.ask()
    async with house.open() as backend:
        await backend.apply(revision())  # as the service does for every app
        seen = await house.seen(lambda seen: seen.replicas and seen.replicas[0].state == "active")
        assert len(seen.replicas) == 1
        assert await house.plane.ask() == before


async def test_a_killed_server_leaves_its_apps_serving_and_the_next_takes_them_up(house: House) -> None:
    script = f"""
import asyncio, sys
sys.path.insert(0, {str(Path(__file__).parent)!r})
from local_support import House, Path, revision
async def main():
    house = House(Path({str(house.root)!r}), Path({str(house.short)!r}), {house.marker!r})
    async with house.open() as backend:
        await backend.apply(revision())
        await house.ready()
        print(house.plane.ports(revision().app)[0], flush=True)
        await asyncio.sleep(600)
asyncio.run(main())
"""
    server = await asyncio.create_subprocess_exec(sys.executable, "-c", script, stdout=asyncio.subprocess.PIPE)
    assert server.stdout is not None
    while not (line := await server.stdout.readline()).strip().isdigit():
        assert line, "the first server ended"
    server.kill()
    await server.wait()
    running = pids(house)
    assert len(running) == 1
    _, writer = await asyncio.open_connection("127.0.0.1", int(line))
    writer.close()
    async with house.open() as backend:
        await until(lambda: house.plane.ports(HELLO) == (int(line),))
        assert pids(house) == running
        await backend.stop(HELLO)
        await house.seen(lambda seen: not seen.replicas)
        assert not pids(house)


async def test_an_app_that_was_ended_with_its_server_wakes_on_a_request_to_the_next(house: House) -> None:
    async with house.open() as backend:
        await backend.apply(revision())
        await house.ready()
    assert not pids(house)
    async with house.open():
        assert (await house.plane.ask()).startswith("hello ")


async def test_a_replica_whose_supervisor_is_killed_is_replaced(house: House) -> None:
    async with house.open() as backend:
        await backend.apply(revision())
        first = (await house.ready()).replicas[0].name
        zygote = next(iter(house.machine._zygotes.all())).hello["pid"]
        os.kill(zygote, signal.SIGKILL)
        await house.seen(lambda seen: seen.replicas and seen.replicas[0].name != first)
        await until(lambda: house.plane.ports(HELLO))
        await house.seen(lambda seen: seen.replicas and seen.replicas[0].state == "active")
        assert (await house.plane.ask()).startswith("hello ")
        assert len(pids(house)) == 1


async def test_replicas_that_know_old_addresses_of_the_server_are_replaced(house: House) -> None:
    async with house.open(keep=True) as backend:
        await backend.apply(revision(env={"SAYS": "old"}))
        first = (await house.ready()).replicas[0].name
    async with house.open() as backend:
        await backend.apply(revision(env={"SAYS": "new"}))
        await house.seen(lambda seen: seen.replicas and first not in {replica.name for replica in seen.replicas})
        assert (await house.plane.ask()).startswith("new ")
        assert (await backend.observe(HELLO)).serving == 1


async def test_a_replica_whose_app_is_unknown_is_ended_and_forgotten(house: House) -> None:
    async with house.open(keep=True) as backend:
        await backend.apply(revision())
        await house.ready()
    shutil.rmtree(house.root / "apps")
    assert pids(house)
    async with house.open():
        assert not pids(house)
        assert not await house.machine.tokens()
