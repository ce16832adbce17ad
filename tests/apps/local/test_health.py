"""A frozen replica leaves the routing, and a busy one is not killed."""

from __future__ import annotations

import asyncio
import contextlib
import os
import signal
import sys
import uuid
from collections.abc import Iterator

import pytest
from local_support import HELLO, SERVE, House, revision, until

from wingbeat.apps.backend import Scale
from wingbeat.apps.local import probes
from wingbeat.machine.system import cgroups

ONE_THREAD = SERVE.replace("ThreadingHTTPServer", "HTTPServer").replace(
    "import time; time.sleep(1)",
    """import time; open(os.environ["BUSY"], "w").close()
            while os.path.exists(os.environ["BUSY"]): time.sleep(0.01)""",
)


@contextlib.contextmanager
def stopped(pid: int) -> Iterator[None]:
    os.kill(pid, signal.SIGSTOP)
    try:
        yield
    finally:
        with contextlib.suppress(ProcessLookupError):
            os.kill(pid, signal.SIGCONT)


async def serving_pid(house: House) -> int:
    return int((await house.plane.ask()).split()[1])


async def log_of(house: House) -> str:
    return "\n".join([line.text async for line in house.backend.logs(HELLO)])


async def test_a_stopped_server_gets_no_requests_until_it_continues(house: House) -> None:
    hold = house.root / "hold"
    (house.root / "app.py").write_text(
        f"import os, time\nwhile os.path.exists({str(hold)!r}): time.sleep(0.01)\n{SERVE}"
    )
    async with house.open() as backend:
        await backend.apply(revision(argv=("sh", "-c", f"{sys.executable} {house.root}/app.py; true")))
        pid = await serving_pid(house)
        hold.touch()
        with stopped(pid):
            seen = await house.seen(lambda seen: "is frozen" in seen.revisions[0].message and len(seen.replicas) == 2)
            assert house.plane.ports(HELLO) == () and "active" not in [each.state for each in seen.replicas]
        assert await serving_pid(house) == pid
        await house.seen(lambda seen: len(seen.replicas) == 1 and not seen.revisions[0].message)


async def test_a_successor_takes_over_and_the_frozen_replica_is_killed_later(house: House) -> None:
    async with house.open(frozen_seconds=4, grace=600) as backend:
        await backend.apply(revision(scale=Scale(minimum=1)))
        pid = await serving_pid(house)
        with stopped(pid):
            await house.seen(lambda seen: "is frozen" in seen.revisions[0].message)
            assert await serving_pid(house) != pid
            await house.seen(lambda seen: len(seen.replicas) == 1)
        assert "Frozen: it was frozen for 4 s" in await log_of(house)


async def test_a_paused_helper_and_a_long_request_are_no_freeze(house: House, monkeypatch) -> None:
    """The probes also fill the backlog of this server, so that connecting to it times out."""
    monkeypatch.setattr(probes, "PROBE_SECONDS", 0.2)
    timeouts, answers, busy = [], probes.answers, house.root / "busy"

    async def counted(port: int, path: str) -> str:
        timeouts.extend(filter(None, [problem := await answers(port, path)]))
        return problem

    monkeypatch.setattr(probes, "answers", counted)
    helper = "import subprocess, signal\nsubprocess.Popen(['sleep', '600']).send_signal(signal.SIGSTOP)\n"
    async with house.open(look_seconds=0.05) as backend:
        await backend.apply(revision(source=helper + ONE_THREAD, env={"BUSY": str(busy)}))
        before = (await house.ready()).replicas
        request = asyncio.create_task(house.plane.ask(path="/slow"))
        await until(lambda: len(timeouts) > 8 or request.done())
        assert (await backend.observe(HELLO)).replicas == before
        busy.unlink()
        assert (await request).startswith("hello")


async def test_a_replica_too_busy_for_its_liveness_path_is_replaced_after_its_request(house: House, monkeypatch):
    monkeypatch.setattr(probes, "PROBE_SECONDS", 0.5)
    busy = house.root / "busy"
    async with house.open(look_seconds=0.05) as backend:
        await backend.apply(revision(source=ONE_THREAD, env={"BUSY": str(busy)}, liveness_path="/alive"))
        first = (await house.ready()).replicas[0].name
        request = asyncio.create_task(house.plane.ask(path="/slow"))
        await house.seen(lambda seen: any(x.name != first and x.state == "active" for x in seen.replicas))
        busy.unlink()
        assert (await request).startswith("hello")


async def test_a_frozen_cgroup_counts(house: House) -> None:
    groups = {cgroups.own("freezer"), cgroups.own("a controller that only version 2 could have")}
    groups = {each for each in groups if each and os.geteuid() == 0 and os.access(each.path, os.W_OK)}
    if not groups:
        pytest.skip("needs root and a writable cgroup")
    async with house.open() as backend:
        for number, parent in enumerate(groups, 1):
            await backend.apply(revision(number))
            name = next(each.name for each in (await house.ready(number)).replicas if each.revision == number)
            pid, group = await serving_pid(house), parent.path / f"wingbeat-test-{uuid.uuid4().hex}"
            control, value = ("freezer.state", "FROZEN") if parent.version == 1 else ("cgroup.freeze", "1")
            group.mkdir()
            try:
                (group / "cgroup.procs").write_text(str(pid))
                (group / control).write_text(value)
                await house.seen(lambda seen, name=name: f"{name} is frozen" in seen.revisions[0].message)
            finally:
                (parent.path / "cgroup.procs").write_text(str(pid))
                group.rmdir()
