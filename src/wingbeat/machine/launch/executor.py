"""The shell around `lifecycle.py`: applies events to launches, and performs the resulting instructions."""

from __future__ import annotations

import asyncio
import contextlib
import errno
from collections.abc import Callable, Coroutine
from dataclasses import dataclass, field
from itertools import takewhile
from typing import Any

from wingbeat.common.crashpoints import crash_point
from wingbeat.logs.files import append_note
from wingbeat.machine.launch import lifecycle
from wingbeat.machine.launch.admission import Admitter
from wingbeat.machine.launch.census import Census
from wingbeat.machine.launch.facts import Facts
from wingbeat.machine.launch.handle import Handle
from wingbeat.machine.launch.lifecycle import Do, Event, Instruction, Lost, On
from wingbeat.machine.launch.spawner import Spawner
from wingbeat.machine.pool.zygotes import PROMPT_SECONDS, ZygoteError
from wingbeat.machine.protocol import ProcessState
from wingbeat.machine.system.kill import Killer
from wingbeat.resources import ActionId

QUICK_SECONDS = 0.25
"""STARTING is reported only if it lasts longer, which saves a status write for most launches."""
EXIT_SECONDS = 10.0
"""Timeout for the zygote's report of an exit, once the process tree is gone."""
CALL_OFF_SECONDS = 1.0
"""Backoff between attempts to revoke a claim."""
_TRANSIENT = (errno.ENOSPC, errno.EDQUOT, errno.EMFILE, errno.ENFILE)


@dataclass
class Executor:
    admitter: Admitter
    spawner: Spawner
    killer: Killer
    notify: Callable[[ActionId], None]
    log: Any
    census: Census = field(default_factory=Census)
    tasks: set[asyncio.Task[None]] = field(default_factory=set)

    def send(self, handle: Handle, event: Event) -> asyncio.Task[None]:
        """Change the state now, and perform the instructions in the returned task."""
        return self.run(handle, lifecycle.step(handle.launch, event))

    def run(self, handle: Handle, step: lifecycle.Step) -> asyncio.Task[None]:
        return self.background(self._perform_all(handle, self._apply(handle, step)))

    def background(self, work: Coroutine[Any, Any, None]) -> asyncio.Task[None]:
        task = asyncio.create_task(work)
        self.tasks.add(task)
        task.add_done_callback(self._done)
        return task

    def _done(self, task: asyncio.Task[None]) -> None:
        self.tasks.discard(task)
        if not task.cancelled() and task.exception() is not None:
            self.log.error("machine_task_failed", exc_info=task.exception())

    def _apply(self, handle: Handle, step: lifecycle.Step) -> list[Instruction]:
        before = handle.launch.state
        handle.launch, instructions = step
        state = handle.launch.state
        self.census.update(handle)
        if state is before:
            return instructions
        if handle.slow_start is not None:
            handle.slow_start.cancel()
        if state is ProcessState.STARTING:
            handle.slow_start = asyncio.get_running_loop().call_later(QUICK_SECONDS, self._report_slow_start, handle)
            return instructions
        if state is ProcessState.RUNNING:
            handle.forked.set()
        elif handle.launch.terminal:
            handle.forked.set()
            handle.ended.set()
        self.notify(handle.spec.action)
        return instructions

    def _report_slow_start(self, handle: Handle) -> None:
        if handle.launch.state is ProcessState.STARTING and not self.admitter.stopping:
            self.notify(handle.spec.action)

    async def _perform_all(self, handle: Handle, instructions: list[Instruction]) -> None:
        """Records lead a list. Later events wait for them, so a launch is terminal only once they are written."""
        records = list(takewhile(lambda each: isinstance(each, lifecycle.RecordKill | lifecycle.Log), instructions))
        async with handle.recording:
            for record in records:
                await self._perform(handle, record)
        for instruction in instructions[len(records) :]:
            if (event := await self._perform(handle, instruction)) is not None:
                await self._perform_all(handle, self._apply(handle, lifecycle.step(handle.launch, event)))

    async def _perform(self, handle: Handle, instruction: Instruction) -> Event | None:
        launch, spec, facts = handle.launch, handle.spec, handle.facts
        match instruction:
            case Do.WRITE_REQUEST:
                crash_point("launch.before-request")
                try:
                    if spec.durable:
                        await asyncio.to_thread(facts.write_request, spec)
                    else:
                        facts.write_request(spec)  # Without fsync, it costs less than a thread.
                except OSError as error:
                    return lifecycle.Deferred(str(error.strerror)) if error.errno in _TRANSIENT else Lost(str(error))
                crash_point("launch.after-request")
                return On.REQUEST_WRITTEN
            case Do.FORK:
                try:
                    return await self.spawner.fork(handle)
                except Exception as error:
                    if not isinstance(error, (ZygoteError, OSError)):
                        self.log.exception("launch_failed", token=spec.token)
                    return Lost(str(error))
            case Do.CHECK_DISK:
                return On.DISK_FULL if self.admitter.free_bytes() < lifecycle.ROOM_BYTES else None
            case Do.CLEAN_UP:
                late = facts.exit() if launch.outcome is ProcessState.LOST else None
                kill = self.spawner.memory.clean_up(launch, late or launch.exit, facts)
                return lifecycle.CleanedUp(late, bool(kill), kill == lifecycle.HOST_KILL)
            case Do.RELEASE:
                self.spawner.preloading.ended(spec.token)
                if launch.outcome is ProcessState.EXITED:
                    self.spawner.lost_zygotes.pop(spec.action, None)
                self.admitter.release(spec)
                return On.RELEASED
            case Do.REQUEUE:
                self.admitter.enqueue(handle)
                self.admitter.paused = True
            case Do.ADOPT:
                self.admitter.adopt(spec)
            case Do.REVOKE_CLAIM:
                await self.revoke_claim(facts)
            case Do.READ_CLAIM:
                return lifecycle.ClaimRead(facts.claim())
            case Do.AWAIT_FORK:
                self.spawner.preloading.cancel_wait(spec.token)
                await wait(handle.forked, PROMPT_SECONDS if self.admitter.stopping else None)
            case Do.AWAIT_EXIT:
                if not await wait(handle.ended, EXIT_SECONDS):
                    return Lost("it was terminated, and its supervisor reported no exit status")
            case lifecycle.Log(text):
                await self.note(handle, text)
            case lifecycle.RecordKill(why, grace, out_of_memory):
                await asyncio.to_thread(facts.write_kill, why, grace=grace, out_of_memory=out_of_memory)
            case lifecycle.KillTree(grace):
                await self.killer.end(self.spawner.memory.root(launch), grace=grace)
        return None

    async def revoke_claim(self, facts: Facts) -> None:
        """Retries until the disk accepts it, because an abandoned launch must never start."""
        logged = False
        while True:
            try:
                facts.call_off()
                return
            except OSError as error:
                if not logged:
                    self.log.error("cannot_call_off", token=facts.token, error=str(error))
                logged = True
            await asyncio.sleep(CALL_OFF_SECONDS)

    async def note(self, handle: Handle, text: str) -> None:
        """Add a system line to the launch's log, through its zygote while that has the log open."""
        if handle.zygote is not None:
            with contextlib.suppress(ZygoteError):
                reply = await handle.zygote.request("note", timeout=PROMPT_SECONDS, token=handle.spec.token, text=text)
                if reply["written"]:
                    return
        with contextlib.suppress(OSError):
            await asyncio.to_thread(append_note, handle.spec.log_path, text)


async def wait(event: asyncio.Event, timeout: float | None) -> bool:
    with contextlib.suppress(TimeoutError):
        async with asyncio.timeout(timeout):
            await event.wait()
    return event.is_set()
