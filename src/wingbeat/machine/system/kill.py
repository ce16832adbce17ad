"""Ending whole process trees, many at once: one scan of the processes serves all that are being ended."""

from __future__ import annotations

import asyncio
import signal
import time

import msgspec

from wingbeat.machine.system.processes import Process, ProcessTable, Root, send
from wingbeat.machine.system.shells import is_stopped, main_in_sandbox, wrapping_shells

FIRST_PAUSE = 0.02
LONGEST_PAUSE = 0.2
MAX_FAILED_POLLS = 50
"""Consecutive failed scans after which the callers get the error."""


class _Ending(msgspec.Struct, kw_only=True):
    root: Root
    deadline: float
    """Monotonic seconds; from then on SIGKILL."""
    done: asyncio.Future[None]
    signalled: bool = False
    shells: list[Process] = []
    """Stopped until `commands` have exited."""
    commands: set[tuple[int, int]] = set()
    """What the shells run, by pid and start."""
    found: bool = False
    empty: int = 0


class Killer:
    """Ends trees as a pod ends: SIGTERM to the main process, then SIGKILL to all once it exits or the grace is over."""

    def __init__(self, marker: str) -> None:
        self._marker = marker
        self._endings: list[_Ending] = []
        self._task: asyncio.Task[None] | None = None

    async def end(self, root: Root, *, grace: float) -> None:
        """End the tree and return when nothing of it is left. `grace` is in seconds; 0 means SIGKILL at once."""
        ending = _Ending(root=root, deadline=time.monotonic() + grace, done=asyncio.get_running_loop().create_future())
        self._endings.append(ending)
        if self._task is None or self._task.done():
            self._task = asyncio.create_task(self._run(), name="machine-killer")
        await asyncio.shield(ending.done)

    async def close(self) -> None:
        if self._task is not None:
            self._task.cancel()
            await asyncio.gather(self._task, return_exceptions=True)

    async def _run(self) -> None:
        pause = FIRST_PAUSE
        failures = 0
        while self._endings:
            current = list(self._endings)
            try:
                ended = await asyncio.to_thread(self._round, current)
            except Exception as error:
                # Processes cannot be looked at now (too many open files?). To give up would leave them running.
                failures += 1
                if failures < MAX_FAILED_POLLS:
                    await asyncio.sleep(LONGEST_PAUSE)
                    continue
                self._endings.clear()
                for ending in current:
                    if not ending.done.done():
                        ending.done.set_exception(error)
                continue
            failures = 0
            for ending in ended:
                self._endings.remove(ending)
                if not ending.done.done():
                    ending.done.set_result(None)
            if self._endings:
                await asyncio.sleep(pause)
                pause = FIRST_PAUSE if ended else min(pause * 1.5, LONGEST_PAUSE)

    def _round(self, endings: list[_Ending]) -> list[_Ending]:
        table = ProcessTable.read(self._marker)
        now = time.monotonic()
        ended = []
        for ending in endings:
            tree = table.tree(ending.root)
            if tree:
                ending.found, ending.empty = True, 0
                _signal(ending, tree, now)
                continue
            # One scan can miss a process that forks just then and ends. Where anything was found, scan twice.
            ending.empty += 1
            if ending.empty >= 2 or not ending.found:
                ended.append(ending)
        return ended


def _signal(ending: _Ending, tree: list[Process], now: float) -> None:
    first = _first(ending.root, tree)
    if now >= ending.deadline or not first:
        for process in tree:
            send(process, signal.SIGKILL)
        return
    if not ending.signalled:
        _terminate(ending, tree, main_in_sandbox(tree) or first)
    if ending.signalled and not any((process.pid, process.start) in ending.commands for process in tree):
        while ending.shells:
            send(ending.shells.pop(), signal.SIGCONT)


def _first(root: Root, tree: list[Process]) -> list[Process]:
    """The launch's first process if it is alive. Where that is unknown, those whose parent is outside the tree."""
    if root.pid:
        return [process for process in tree if (process.pid, process.start) == (root.pid, root.start)]
    pids = {process.pid for process in tree}
    return [process for process in tree if process.parent not in pids]


def _terminate(ending: _Ending, tree: list[Process], first: list[Process]) -> None:
    """Send SIGTERM. A wrapping shell would die at once, and so end the launch, or without the signal go on to its next
    command. So it is stopped first: its SIGTERM stays pending while the commands that it runs handle theirs."""
    shells = wrapping_shells(tree, first)
    ending.shells += [shell for shell in shells if shell not in ending.shells]
    if running := [shell for shell in shells if not is_stopped(shell)]:
        for shell in running:
            send(shell, signal.SIGSTOP)
        return
    parents = {shell.pid for shell in shells}
    commands = [process for process in tree if process.parent in parents and process not in shells]
    ending.signalled, ending.commands = True, {(process.pid, process.start) for process in commands}
    for process in {*first, *shells, *commands}:
        send(process, signal.SIGTERM)
