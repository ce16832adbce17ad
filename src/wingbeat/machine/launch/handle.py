"""A launch's current state, with the live objects that the state machine cannot hold."""

from __future__ import annotations

import asyncio
import datetime as dt
import time

import msgspec

from wingbeat.machine.launch.facts import Facts
from wingbeat.machine.launch.lifecycle import Launch, Started
from wingbeat.machine.pool.zygotes import Zygote
from wingbeat.machine.protocol import Cause, LaunchSpec, ProcessState, ProcessStatus
from wingbeat.resources import ErrorInfo, ErrorKind
from wingbeat.scheduling.budget import size

HOST_OOM_KILLED = "HostOOMKilled"
"""The error code of a launch that was killed below its memory limit. The SDK raises `OOMError` for any code with `OOM`
in it, while only `OOMKilled` raises the limit of a retry."""


class Handle(msgspec.Struct):
    launch: Launch
    facts: Facts
    zygote: Zygote | None = None
    rebooted: bool = False
    """It was launched before the machine last started."""
    other_isolation: bool = False
    """As in `ProcessStatus`."""
    terminated: bool = False
    """As in `Exit`, while it still runs."""
    masked: frozenset[bytes] = frozenset()
    """The secrets of runs that its zygote masks in its log."""
    imports: str = ""
    warnings: tuple[str, ...] = ()
    conflict_checks: tuple[asyncio.Task[None], ...] = ()
    """They add to `warnings`."""
    slow_start: asyncio.TimerHandle | None = None
    forked: asyncio.Event = msgspec.field(default_factory=asyncio.Event)
    """Set once it is running or terminal."""
    ended: asyncio.Event = msgspec.field(default_factory=asyncio.Event)
    recording: asyncio.Lock = msgspec.field(default_factory=asyncio.Lock)
    """Held while an event's kill record and log lines are written."""

    @property
    def spec(self) -> LaunchSpec:
        return self.launch.spec

    @property
    def sandboxed(self) -> bool:
        return self.zygote is not None and bool(self.zygote.hello.get("scope"))

    def started(self, pid: int, start: int, note: str = "") -> Started:
        claim = self.facts.claim()
        return Started(pid, start, claim.at if claim and claim.pid == pid else time.time(), note)

    def status(self, admission: str) -> ProcessStatus:
        """`admission` is the budget's reason."""
        launch, ended = self.launch, self.launch.exit
        cause, detail, code = Cause.EXITED, "", ""
        if self.terminated or (ended and ended.terminated):
            cause, code = Cause.CANCELLED, "ProcessKilled"
            detail = "the task's process was terminated with its zygote, which got SIGTERM or had no server"
        elif self.rebooted and launch.state is ProcessState.LOST:
            cause, detail, code = Cause.NODE_LOST, "the task's process was lost: the machine restarted", "ProcessLost"
        below_limit = launch.host_ran_out and bool(self.spec.memory_limit)
        return ProcessStatus(
            state=launch.state,
            reason="; ".join(filter(None, (launch.reason if launch.terminal else admission, launch.note))),
            imports=self.imports,
            pid=launch.pid,
            started_at=None if launch.started_at is None else dt.datetime.fromtimestamp(launch.started_at, dt.UTC),
            ended_at=dt.datetime.fromtimestamp(ended.ended_at, dt.UTC) if ended else None,
            exit_code=ended.code if ended else None,
            signal=ended.signal if ended else None,
            out_of_memory=launch.out_of_memory and not below_limit,
            error=_killed_below(self.spec.memory_limit) if below_limit else None,
            killed=launch.killed,
            disk_full=launch.disk_full,
            sandboxed=self.sandboxed,
            other_isolation=self.other_isolation,
            warnings=self.warnings,
            cause=cause,
            detail=detail,
            error_code=code,
            **(ended.measurements() if ended else {}),
        )


def _killed_below(limit: int) -> ErrorInfo:
    message = (
        "this machine ran out of memory, and the kernel's OOM killer terminated the process below its own limit of "
        f"{size(limit)}; free some memory, or leave more to other programs with the server option --memory"
    )
    return ErrorInfo(message, HOST_OOM_KILLED, ErrorKind.USER)
