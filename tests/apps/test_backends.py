"""What every `AppBackend` has to do, whatever it runs apps with. A new one is added to `BACKENDS`."""

from __future__ import annotations

import asyncio
import shutil
import signal
import tempfile
import uuid
from collections.abc import AsyncIterator, Callable
from contextlib import aclosing, asynccontextmanager
from pathlib import Path
from typing import Any

import msgspec
import pytest

from wingbeat.apps import AppBackend, AppId, Observation, ReplicaState, RevisionPhase
from wingbeat.machine.system.processes import ProcessTable, send

from .local.local_support import HELLO, House, revision
from .subprocesses import Subprocesses

OTHER = AppId("local", "shop", "production", "hello")


@asynccontextmanager
async def subprocesses(folder: Path) -> AsyncIterator[AppBackend]:
    backend = Subprocesses()
    await backend.start()
    yield backend
    await backend.close(keep=False)


@asynccontextmanager
async def local(folder: Path) -> AsyncIterator[AppBackend]:
    short, marker = Path(tempfile.mkdtemp(prefix="wb-", dir="/tmp")), uuid.uuid4().hex
    async with House(folder, short, marker).open() as backend:
        yield backend
    for process in ProcessTable.read(marker).by_pid.values():
        if process.token:
            send(process, signal.SIGKILL)
    shutil.rmtree(short, ignore_errors=True)


BACKENDS = {"the least": subprocesses, "this machine": local}


@pytest.fixture(params=BACKENDS)
async def backend(request: pytest.FixtureRequest, tmp_path: Path, starts_processes) -> AsyncIterator[AppBackend]:
    async with BACKENDS[request.param](tmp_path) as started:
        yield started


def phase(seen: Observation, number: int) -> RevisionPhase | None:
    return next((each.phase for each in seen.revisions if each.number == number), None)


async def until(backend: AppBackend, condition: Callable[[Observation], Any], app: AppId = HELLO) -> Observation:
    """What is seen of the app once the condition holds, looking again only when the back end says so."""
    async with aclosing(backend.changes()) as changes:
        while not condition(seen := await backend.observe(app)):
            await asyncio.wait_for(anext(changes), 60)
        return seen


async def ready(backend: AppBackend, number: int = 1, app: AppId = HELLO) -> Observation:
    return await until(backend, lambda seen: seen.serving == number and phase(seen, number) is RevisionPhase.READY, app)


async def lines(backend: AppBackend, app: AppId = HELLO, **asked: Any) -> list[str]:
    return [line.text async for line in backend.logs(app, **asked)]


async def test_of_an_unknown_app_nothing_is_seen_and_nothing_can_go_wrong(backend: AppBackend) -> None:
    assert await backend.observe(HELLO) == Observation()
    await backend.stop(HELLO)
    await backend.delete(HELLO)
    assert await lines(backend) == []


async def test_an_applied_revision_gets_ready_and_serves(backend: AppBackend) -> None:
    await backend.apply(revision())
    seen = await ready(backend)
    assert [replica.revision for replica in seen.replicas if replica.state is ReplicaState.ACTIVE] == [1]


async def test_applied_again_with_other_keys_it_keeps_its_replica(backend: AppBackend) -> None:
    await backend.apply(revision())
    before = await ready(backend)
    await backend.apply(msgspec.structs.replace(revision(), keys={"wbk_new": "phone"}, requires_auth=True))
    after = await ready(backend)
    assert [replica.name for replica in after.replicas] == [replica.name for replica in before.replicas]


async def test_a_newer_revision_takes_over(backend: AppBackend) -> None:
    await backend.apply(revision())
    await ready(backend)
    await backend.apply(revision(2))
    await ready(backend, 2)
    await until(backend, lambda seen: {r.revision for r in seen.replicas if r.state is ReplicaState.ACTIVE} == {2})


async def test_a_newer_revision_that_does_not_start_fails_and_the_older_one_serves(backend: AppBackend) -> None:
    await backend.apply(revision())
    await ready(backend)
    await backend.apply(revision(2, "raise SystemExit(3)"))
    seen = await until(backend, lambda seen: phase(seen, 2) is RevisionPhase.FAILED)
    assert seen.serving == 1
    assert "exited with code 3" in next(each.message for each in seen.revisions if each.number == 2)


async def test_a_stopped_app_has_no_replicas_until_the_same_revision_is_applied_again(backend: AppBackend) -> None:
    await backend.apply(revision())
    await ready(backend)
    await backend.stop(HELLO)
    await backend.stop(HELLO)
    await until(backend, lambda seen: not any(r.state is ReplicaState.ACTIVE for r in seen.replicas))
    await backend.apply(revision())
    await ready(backend)


async def test_apps_of_one_name_in_two_domains_have_nothing_to_do_with_each_other(backend: AppBackend) -> None:
    await backend.apply(revision(env={"SAYS": "one"}))
    await backend.apply(revision(env={"SAYS": "two"}, app=OTHER))
    await ready(backend)
    await ready(backend, app=OTHER)
    await backend.delete(HELLO)
    (theirs,) = (await ready(backend, app=OTHER)).replicas
    assert "starting two" in await lines(backend, OTHER)
    assert await lines(backend, HELLO, replica=theirs.name) == []


async def test_a_deleted_app_is_forgotten_with_its_log(backend: AppBackend) -> None:
    await backend.apply(revision())
    await ready(backend)
    assert any("starting" in line for line in await lines(backend))
    await backend.delete(HELLO)
    assert await backend.observe(HELLO) == Observation()
    assert await lines(backend) == []


async def test_the_log_goes_on_with_new_replicas_and_keeps_the_lines_of_old_ones(backend: AppBackend) -> None:
    await backend.apply(revision(env={"SAYS": "one"}))
    await ready(backend)
    said = []
    async with aclosing(backend.logs(HELLO, follow=True)) as log:
        async for line in log:
            if line.text.startswith("starting"):
                said.append(line.text)
            if said == ["starting one"]:
                await backend.apply(revision(2, env={"SAYS": "two"}))
            if len(said) == 2:
                break
    await ready(backend, 2)
    assert said == ["starting one", "starting two"]
    assert [line for line in await lines(backend) if line.startswith("starting")] == said
