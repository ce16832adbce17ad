"""`Revision.restart`: every replica is replaced once its successor is ready."""

from __future__ import annotations

from local_support import HELLO, SERVE, House, revision
from msgspec.structs import replace

from wingbeat.apps.backend import Observation, Scale, Share
from wingbeat.apps.local.launcher import Launcher
from wingbeat.apps.local.ports import free_port
from wingbeat.machine import BudgetSettings


def gated(house: House) -> str:
    """Waits while the file `hold` exists, and exits if `broken` does."""
    return f"""
import os, time
while os.path.exists({str(house.root / "hold")!r}): time.sleep(0.01)
if os.path.exists({str(house.root / "broken")!r}): raise SystemExit("the password is wrong")
{SERVE}"""


def active(seen: Observation) -> dict[str, int]:
    return {each.name: each.revision for each in seen.replicas if each.state == "active"}


async def restarted(house: House, old: dict[str, int]) -> dict[str, int]:
    return active(await house.seen(lambda seen: seen.restart.done and old.keys().isdisjoint(active(seen))))


async def test_all_revisions_of_a_split_serve_until_they_are_replaced_even_across_servers(house: House) -> None:
    first = revision(source=gated(house))
    second = revision(2, gated(house), shares=(Share(revision=1, percent=50, tag="old"),), others=(first,))
    async with house.open(keep=True) as backend:
        await backend.apply(first)
        await house.ready()
        await backend.apply(second)
        old, endpoints = active(await house.ready(2)), dict(house.plane.endpoints)
        (house.root / "hold").touch()
        await backend.apply(replace(second, restart=7))
        await house.seen(lambda seen: [each.state for each in seen.replicas].count("deploying") == 2)
    async with house.open() as backend:
        seen = await house.ready(2)
        assert (active(seen), seen.restart.done, house.plane.endpoints) == (old, False, endpoints)
        (house.root / "hold").unlink()
        assert sorted((await restarted(house, old)).values()) == [1, 2]
        assert house.plane.routes[HELLO].shares == second.shares


async def test_if_the_successors_do_not_start_the_old_replica_stays_and_the_next_restart_works(house: House) -> None:
    first = revision(source=gated(house))
    async with house.open() as backend:
        await backend.apply(first)
        old = active(await house.ready())
        (house.root / "broken").touch()
        await backend.apply(replace(first, restart=1))
        seen = await house.seen(lambda seen: seen.restart.failure)
        assert "the password is wrong" in seen.restart.failure and not seen.restart.done
        await backend.apply(first)
        await house.seen(lambda seen: [each.name for each in seen.replicas] == list(old))
        (house.root / "broken").unlink()
        await backend.apply(replace(first, restart=2))
        assert not (await backend.observe(HELLO)).restart.failure
        assert len(await restarted(house, old)) == 1


async def test_an_idle_app_is_not_woken(house: House) -> None:
    first = revision(scale=Scale(idle_seconds=0.3))
    async with house.open() as backend:
        await backend.apply(first)
        await house.ready()
        await house.seen(lambda seen: not seen.replicas)
        await backend.apply(replace(first, restart=1))
        seen = await backend.observe(HELLO)
        assert seen.restart.done and not seen.replicas


async def test_a_replica_gives_the_only_gpu_to_its_successor(house: House) -> None:
    first = revision(gpus=1, scale=Scale(minimum=1))
    async with house.open(budget=BudgetSettings(cpus=2, memory=1 << 32, startups=4, gpus=1)) as backend:
        await backend.apply(first)
        old = active(await house.ready())
        await backend.apply(replace(first, restart=1))
        assert len(await restarted(house, old)) == 1


async def test_a_replica_gives_a_fixed_port_to_its_successor(house: House, monkeypatch) -> None:
    async def no_redirects(self: Launcher) -> str:
        return "the kernel does not redirect ports"

    monkeypatch.setattr(Launcher, "prepare", no_redirects)
    first = revision(port=free_port())
    async with house.open() as backend:
        await backend.apply(first)
        old = active(await house.ready())
        await backend.apply(replace(first, restart=1))
        assert len(await restarted(house, old)) == 1
