"""Builds that the server starts itself: one for each environment at a time, however many actions wait for it.

Nothing of it is kept. After a crash the actions that waited are looked at again and ask again; the builder finds what
there is (a build that goes on holds a lock, one that is done has left the environment).
"""

from __future__ import annotations

import asyncio
import uuid
from collections.abc import Awaitable, Callable
from pathlib import Path
from typing import Protocol

import msgspec
import structlog

from wingbeat.machine import LaunchError, LaunchSpec, Mount, ProcessStatus
from wingbeat.plugins import PermanentPluginError
from wingbeat.plugins.process import Pending
from wingbeat.resources import ActionId

log = structlog.get_logger("wingbeat.images")

AT_ONCE = 2
"""Builds that run at the same time; uv uses all CPUs by itself."""


class Machine(Protocol):
    """What is needed of the machine: see `wingbeat.machine.Machine`."""

    async def launch(self, spec: LaunchSpec) -> None: ...

    async def wait_ended(self, token: str) -> ProcessStatus: ...

    async def forget(self, token: str, *, keep_work: bool = False) -> None: ...


class Job(msgspec.Struct, frozen=True, kw_only=True):
    """One build."""

    key: str
    """The same for builds of the same environment; letters, digits, `-`, `.`"""
    title: str
    """What is built, for people: `image flyte:1f3a`."""
    argv: tuple[str, ...]
    failure: Callable[[ProcessStatus], Awaitable[str]]
    """After its end: what went wrong, in words; empty when nothing did. Called once."""
    verb: str = "built"
    code: str = "ImageBuildFailed"
    """Of the error of the actions that waited in vain."""
    private: dict[str, str] = {}
    """Variables besides those of every build."""


class OnDemand:
    def __init__(
        self,
        machine: Machine,
        *,
        org: str,
        interpreter: str,
        logs: Path,
        private: dict[str, str],
        requeue: Callable[[ActionId], None],
        memory_limit: int = 0,
        mounts: tuple[Mount, ...] = (),
    ) -> None:
        """`private` are the variables of every build (proxies, the settings of uv), `requeue` has the engine look at
        an action that waited. `memory_limit` is in bytes; 0 is none."""
        self._machine = machine
        self._org = org
        self._interpreter = interpreter
        self._logs = logs
        self._private = private
        self._requeue = requeue
        self._memory_limit = memory_limit
        self._mounts = mounts
        self._slots = asyncio.Semaphore(AT_ONCE)
        self._running: dict[str, asyncio.Task[None]] = {}
        self._waiters: dict[str, set[ActionId]] = {}
        self._failures: dict[str, tuple[str, set[ActionId]]] = {}
        self.started = 0

    def log_path(self, key: str) -> Path:
        return self._logs / f"{key}.log"

    def failure(self, key: str, waiter: ActionId) -> str:
        """Why the build that this action waited for has failed; empty when it has not. Said to each once."""
        message, told = self._failures.get(key, ("", set()))
        if waiter not in told:
            return ""
        told.discard(waiter)
        if not told:
            del self._failures[key]
        return message

    def check(self, job: Job, waiter: ActionId, *, advice: str = "") -> None:
        """Raises PermanentPluginError if the build that this action waited for has failed."""
        if failure := self.failure(job.key, waiter):
            lines = (f"{job.title} could not be {job.verb}: {failure}", advice, f"Full log: {self.log_path(job.key)}")
            raise PermanentPluginError(job.code, "\n".join(filter(None, lines)))

    def pending(self, job: Job, waiter: ActionId) -> Pending:
        """`start`, and what the action shows meanwhile."""
        self.start(job, waiter)
        return Pending(f"{job.title} is being {job.verb}; its log: {self.log_path(job.key)}")

    def start(self, job: Job, waiter: ActionId) -> None:
        """Build, unless it is being built already; the waiter is woken at the end."""
        self._waiters.setdefault(job.key, set()).add(waiter)
        if job.key not in self._running:
            self.started += 1
            self._failures.pop(job.key, None)
            task = asyncio.create_task(self._build(job), name=f"build {job.key}")
            self._running[job.key] = task

    async def _build(self, job: Job) -> None:
        try:
            async with self._slots:
                failure = await self._run(job)
        except Exception as error:
            log.exception("build failed", build=job.title)
            failure = f"{type(error).__name__}: {error}"
        finally:
            del self._running[job.key]
        waiters = self._waiters.pop(job.key, set())
        if failure:
            log.warning("an environment could not be built", build=job.title, error=failure)
            self._failures[job.key] = (failure, set(waiters))
        else:
            log.info("an environment was built", build=job.title)
        for waiter in waiters:
            self._requeue(waiter)

    async def _run(self, job: Job) -> str:
        path = self.log_path(job.key)
        await asyncio.to_thread(path.parent.mkdir, mode=0o700, parents=True, exist_ok=True)
        await asyncio.to_thread(path.unlink, missing_ok=True)
        token = f"image-{job.key[:60]}-{uuid.uuid4().hex[:12]}"
        log.info("building an environment", build=job.title, log=str(path))
        try:
            await self._machine.launch(
                LaunchSpec(
                    token=token,
                    action=ActionId(self._org, "system", "production", token, "a0"),
                    attempt=1,
                    interpreter=self._interpreter,
                    argv=job.argv,
                    env={},
                    cpus=1.0,
                    memory_limit=self._memory_limit,
                    log_path=str(path),
                    secret_env=self._private | job.private,
                    private_tmp=False,
                    mounts=self._mounts,
                )
            )
        except LaunchError as error:
            return error.message
        except OSError as error:
            return f"the build could not be started: {error.strerror or error}"
        status = await self._machine.wait_ended(token)
        try:
            return await job.failure(status)
        finally:
            await self._machine.forget(token)

    async def close(self) -> None:
        """End waiting for builds; their processes are the machine's."""
        tasks = list(self._running.values())
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)
