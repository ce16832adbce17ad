"""Holding launches to their memory limits, by control group or by watching, whichever works here."""

from __future__ import annotations

import asyncio
import contextlib
import signal
from collections import deque
from typing import Any

from wingbeat.logs.files import append_note
from wingbeat.machine.launch.launches import Launch, out_of_memory
from wingbeat.machine.system import limits
from wingbeat.machine.system.processes import ProcessTable, Root, memory


class MemoryLimits:
    def __init__(self, mode: limits.LimitsMode, marker: str, logger: Any) -> None:
        self._mode = mode
        self._marker = marker
        self._log = logger
        self._groups: limits.ControlGroups | None = None
        self._busy: set[str] = set()
        """Groups that could not be removed yet: a process counts until it has been reaped."""
        self._events = limits.own_events()
        self._kernel_kills = deque([limits.oom_kills(self._events)], maxlen=3)
        """As counted there at the last looks. What has ended between two of them is told after the second."""

    def choose(self) -> None:
        """Find out what works here. Raises LimitsError where what was asked for does not."""
        self._groups = limits.choose(self._mode, self._marker)

    def enter(self, launch: Launch) -> list[str]:
        """Set up the limit, and return the files by which the child enters its control group."""
        limit = launch.spec.memory_limit
        if not limit:
            return []
        if self._groups is not None and not launch.spec.memory_elsewhere:
            try:
                folder = self._groups.make(launch.spec.token, limit)
                launch.limited = "cgroup"
                return [str(folder / "cgroup.procs")]
            except OSError as error:
                self._log.warning("cgroup_failed", token=launch.spec.token, error=str(error))
        if self._mode != "off":
            launch.limited = "watchdog"
        return []

    def find_again(self, launch: Launch) -> None:
        """Find what limits a launch that an earlier server started."""
        if launch.limited or not launch.spec.memory_limit:
            return
        if self._groups is not None and self._groups.folder(launch.spec.token).is_dir():
            launch.limited = "cgroup"
        elif self._mode != "off":
            launch.limited = "watchdog"

    def root(self, launch: Launch) -> Root:
        """Where its process tree hangs, its control group included."""
        group = self._groups.folder(launch.spec.token) if self._groups is not None else None
        return Root(
            token=launch.spec.token,
            pid=launch.pid,
            start=launch.start,
            cgroup=str(group) if group is not None and group.is_dir() else "",
        )

    async def look(self, running: list[Launch]) -> list[Launch]:
        """Those that have passed their limits. Raises OSError."""
        self._kernel_kills.append(limits.oom_kills(self._events))
        if self._groups is None:
            over = []
        else:
            self._busy -= {token for token in self._busy if self._groups.release(token)}
            over = [x for x in running if x.limited == "cgroup" and self._groups.kills(x.spec.token)]
        watched = [launch for launch in running if launch.limited == "watchdog"]
        if watched:
            over += await asyncio.to_thread(self._over, watched)
        return over

    def _over(self, watched: list[Launch]) -> list[Launch]:
        table = ProcessTable.read(self._marker)
        return [x for x in watched if memory(table.tree(self.root(x)), x.spec.memory_limit) > x.spec.memory_limit]

    def leave(self, launch: Launch) -> None:
        """Its tree is gone: see whether the kernel ended it for want of memory, and remove its group."""
        token = launch.spec.token
        grouped = self._groups is not None and self._groups.folder(token).is_dir()
        if not launch.killed and not launch.out_of_memory:
            if self._groups is not None and grouped and self._groups.kills(token):
                self._tell(launch, out_of_memory(launch.spec))
            elif not launch.spec.memory_limit and self._was_in_the_way(launch):
                self._tell(launch, "killed: this machine ran out of memory")
        if self._groups is not None and grouped and not self._groups.release(token):
            self._busy.add(token)

    def _was_in_the_way(self, launch: Launch) -> bool:
        """Whether the kernel ended it for want of memory on the whole computer. It does not say whom it has ended; but
        when it has just ended something, and this was ended by a SIGKILL that is nobody's here, then it was this."""
        by_force = launch.exit is not None and launch.exit.signal == signal.SIGKILL
        return by_force and limits.oom_kills(self._events) > self._kernel_kills[0]

    def _tell(self, launch: Launch, note: str) -> None:
        launch.out_of_memory = True
        launch.facts.write_kill("out of memory", out_of_memory=True)
        with contextlib.suppress(OSError):
            append_note(launch.spec.log_path, note)

    def sweep(self, keep: set[str]) -> None:
        """Remove groups that an earlier server left."""
        if self._groups is not None:
            self._groups.sweep(keep)

    def close(self) -> None:
        """Remove what is left of ours, when nothing runs any more."""
        if self._groups is not None:
            self._groups.sweep(set())
            self._groups.close()
