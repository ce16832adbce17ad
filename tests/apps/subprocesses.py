"""The least that is a back end: one process for each app, no routing, no scaling."""

from __future__ import annotations

import asyncio
import contextlib
import datetime as dt
import os
import signal
from collections.abc import AsyncIterator

from wingbeat.apps import (
    AppId,
    Observation,
    Replica,
    ReplicaLogLine,
    ReplicaState,
    Revision,
    RevisionPhase,
    RevisionStatus,
)
from wingbeat.apps.local.endings import Ending, with_tail
from wingbeat.apps.local.ports import free_port


class Running:
    def __init__(self, revision: Revision, name: str) -> None:
        self.revision, self.name = revision, name
        self.phase, self.message = RevisionPhase.DEPLOYING, ""
        self.process: asyncio.subprocess.Process | None = None
        self.port = 0


class Subprocesses:
    def __init__(self) -> None:
        self.applied: list[Revision] = []
        self._apps: dict[AppId, list[Running]] = {}
        self._serving: dict[AppId, int] = {}
        self._lines: dict[AppId, list[ReplicaLogLine]] = {}
        self._changes: asyncio.Queue[AppId] = asyncio.Queue()
        self._news = asyncio.Condition()
        self._tasks: set[asyncio.Task[None]] = set()

    async def start(self) -> None:
        pass

    async def close(self, *, keep: bool) -> None:
        for app in list(self._apps):
            await self.stop(app)
        for task in self._tasks:
            task.cancel()
        await asyncio.gather(*self._tasks, return_exceptions=True)

    async def check(self, revision: Revision) -> None:
        pass

    async def apply(self, revision: Revision) -> None:
        self.applied.append(revision)
        there = self._apps.setdefault(revision.app, [])
        if any(r.revision.number == revision.number and r.phase is not RevisionPhase.RETIRED for r in there):
            return
        there[:] = [r for r in there if r.revision.number != revision.number]
        running = Running(revision, f"{revision.label}-{revision.number}-{len(self.applied)}")
        there.append(running)
        task = asyncio.ensure_future(self._run(running))
        self._tasks.add(task)

    async def stop(self, app: AppId) -> None:
        for running in self._apps.get(app, []):
            await self._end(running)
        self._serving.pop(app, None)

    async def delete(self, app: AppId) -> None:
        await self.stop(app)
        self._apps.pop(app, None)
        self._lines.pop(app, None)

    async def observe(self, app: AppId) -> Observation:
        there = self._apps.get(app, [])
        return Observation(
            revisions=tuple(RevisionStatus(number=r.revision.number, phase=r.phase, message=r.message) for r in there),
            serving=self._serving.get(app, 0),
            replicas=tuple(
                Replica(app=app, revision=r.revision.number, name=r.name, state=ReplicaState.ACTIVE)
                for r in there
                if r.phase is RevisionPhase.READY
            ),
        )

    async def changes(self) -> AsyncIterator[AppId]:
        while True:
            yield await self._changes.get()

    async def logs(
        self, app: AppId, *, replica: str = "", follow: bool = False, tail: int = 1000
    ) -> AsyncIterator[ReplicaLogLine]:
        lines = self._lines.setdefault(app, [])
        at = max(0, len(lines) - tail)
        while True:
            while at < len(lines):
                at += 1
                if replica in ("", lines[at - 1].replica):
                    yield lines[at - 1]
            if not follow:
                return
            async with self._news:
                await self._news.wait_for(lambda seen=at: seen < len(lines))

    def port(self, app: AppId) -> int:
        """Where the serving process listens."""
        return next(r.port for r in self._apps[app] if r.revision.number == self._serving[app])

    async def _run(self, running: Running) -> None:
        app = running.revision.app
        running.port = free_port()
        running.process = process = await asyncio.create_subprocess_exec(
            *running.revision.argv,
            env={**os.environ, **running.revision.env, "PORT": str(running.port)},
            stdout=asyncio.subprocess.PIPE,
            stderr=asyncio.subprocess.STDOUT,
            start_new_session=True,
        )
        if running.phase is RevisionPhase.RETIRED:
            await self._end(running)  # which came before there was a process
        reading = asyncio.ensure_future(self._read(running, process))
        while not reading.done() and running.phase is RevisionPhase.DEPLOYING:
            try:
                _, writer = await asyncio.open_connection("127.0.0.1", running.port)
            except OSError:
                await asyncio.wait([reading], timeout=0.01)
                continue
            writer.close()
            if running.phase is RevisionPhase.RETIRED:  # stopped while connecting
                break
            running.phase = RevisionPhase.READY
            for older in self._apps.get(app, []):
                if older.revision.number < running.revision.number:
                    await self._end(older)
            self._serving[app] = max(running.revision.number, self._serving.get(app, 0))
            self._changes.put_nowait(app)
        await reading
        code = await process.wait()
        if running.phase is not RevisionPhase.RETIRED:
            ending = Ending(reason="", message=f"it exited with code {code}")
            said = [line.text for line in self._lines[app]]
            running.phase, running.message = RevisionPhase.FAILED, with_tail(ending, said).message
            self._changes.put_nowait(app)

    async def _read(self, running: Running, process: asyncio.subprocess.Process) -> None:
        assert process.stdout is not None
        lines = self._lines.setdefault(running.revision.app, [])
        async for line in process.stdout:
            lines.append(ReplicaLogLine(running.name, dt.datetime.now(dt.UTC), line.decode().rstrip("\n")))
            async with self._news:
                self._news.notify_all()

    async def _end(self, running: Running) -> None:
        running.phase = RevisionPhase.RETIRED
        if running.process is not None and running.process.returncode is None:
            with contextlib.suppress(ProcessLookupError):
                os.killpg(running.process.pid, signal.SIGKILL)
            await running.process.wait()
