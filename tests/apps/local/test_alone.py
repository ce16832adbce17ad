"""Where the kernel redirects no ports, apps listen where they declare to."""

from __future__ import annotations

import asyncio
import socket
import sys

from local_support import HELLO, SERVE, House, phase, revision, until

from wingbeat.apps.backend import Scale
from wingbeat.apps.local.launcher import Launcher
from wingbeat.apps.local.ports import free_port


async def no_redirects(self: Launcher) -> str:
    return "the kernel does not redirect ports"


async def test_one_replica_runs_at_the_declared_port_and_a_new_revision_takes_its_place(
    house: House, monkeypatch
) -> None:
    monkeypatch.setattr(Launcher, "prepare", no_redirects)
    port = free_port()
    async with house.open() as backend:
        await backend.apply(revision(port=port, scale=Scale(minimum=2, maximum=3)))
        seen = await house.ready()
        assert len(seen.replicas) == 1
        assert "one replica" in seen.revisions[0].message
        assert house.plane.ports(HELLO) == (port,)
        await backend.apply(revision(2, port=port, env={"SAYS": "second"}))
        await house.ready(2)
        await until(lambda: house.plane.ports(HELLO))
        assert (await house.plane.ask()).startswith("second ")


async def test_an_app_whose_command_says_the_port_has_as_many_replicas_as_it_likes(house: House, monkeypatch) -> None:
    monkeypatch.setattr(Launcher, "prepare", no_redirects)
    port = free_port()
    source = SERVE.replace('int(os.environ["PORT"])', "int(sys.argv[1])")
    argv = (sys.executable, "-c", source, str(port))
    async with house.open() as backend:
        await backend.apply(revision(port=port, argv=argv, scale=Scale(minimum=2, maximum=3)))
        await until(lambda: len(set(house.plane.ports(HELLO))) == 2)
        seen = await house.ready()
        assert seen.revisions[0].message == ""
        await backend.apply(revision(2, port=port, argv=argv, env={"SAYS": "second"}))
        await house.ready(2)
        assert (await house.plane.ask()).startswith("second ")


async def test_an_app_waits_for_its_port_and_says_so(house: House, monkeypatch) -> None:
    monkeypatch.setattr(Launcher, "prepare", no_redirects)
    async with house.open() as backend:
        with socket.create_server(("127.0.0.1", 0)) as other:
            port = other.getsockname()[1]
            await backend.apply(revision(port=port))
            seen = await house.seen(lambda seen: phase(seen, 1) == "pending" and seen.revisions[0].message)
            assert seen.revisions[0].message == f"waiting for port {port}, which is in use by another program"
        await house.ready()


async def test_an_app_that_cannot_wake_says_why(house: House, monkeypatch) -> None:
    monkeypatch.setattr(Launcher, "prepare", no_redirects)
    port = free_port()
    async with house.open() as backend:
        await backend.apply(revision(port=port, scale=Scale(idle_seconds=0.3)))
        await house.ready()
        await house.seen(lambda seen: not seen.replicas)
        with socket.create_server(("127.0.0.1", port)):
            request = asyncio.create_task(house.plane.ask())
            seen = await house.seen(lambda seen: seen.replicas and seen.revisions[0].message)
            assert (seen.scaling, phase(seen, 1)) == ("from-zero", "ready")
            assert seen.revisions[0].message == f"waiting for port {port}, which is in use by another program"
        await request
        seen = await house.seen(lambda seen: not seen.scaling)
        assert "waiting" not in seen.revisions[0].message
