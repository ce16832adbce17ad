"""One replica from its launch to its end: is there a process, does it answer, is it done with its last request?"""

from __future__ import annotations

import asyncio
import contextlib
import datetime as dt
import math
import time
from collections.abc import Callable
from pathlib import Path

import msgspec

from wingbeat._aliases import forward_attributes
from wingbeat.apps.backend import ReplicaState, Revision, Timeouts
from wingbeat.apps.local import ports, probes, startup
from wingbeat.apps.local.dataplane import Endpoint
from wingbeat.apps.local.endings import TAIL_HEADING, TAIL_LINES, Ending, explain, with_tail
from wingbeat.apps.local.launcher import Launcher, token_of
from wingbeat.apps.local.state import Instance
from wingbeat.logs import LogLine
from wingbeat.logs.files import append_note, tail_log
from wingbeat.machine import LaunchError, Machine, ProcessState, ProcessStatus
from wingbeat.machine.sandbox.hints import with_sandbox_hint

LAUNCH_AGAIN = 2.0
"""Seconds until a launch is tried again for which the computer lacked something."""
PROBE_SECONDS = 10.0
"""Between two probes of whether a ready replica still listens."""
MAX_FAILED_PROBES = 3
"""Failed ones in a row after which it is replaced."""
QUICK_SECONDS, QUICK_PROBES = 0.002, 5
"""Between probes of one of which something was heard, and how many of these."""
HINT_SECONDS = 3.0
"""Between two probes of whether one that starts listens on another port."""
DRAIN_POLL = 0.05
_GONE = (ProcessState.EXITED, ProcessState.LOST, ProcessState.UNKNOWN)


class ReplicaSettings(msgspec.Struct, frozen=True, kw_only=True):
    start_seconds: float = 300.0
    """How long a process may run before it answers."""
    grace: float = 10.0
    """Between SIGTERM and SIGKILL."""
    look_seconds: float = PROBE_SECONDS


class Replica:
    """Its `state` and `reason` are for whoever looks; `on_change` is called when they change, and at its end."""

    def __init__(
        self,
        revision: Revision,
        instance: Instance,
        machine: Machine,
        launcher: Launcher,
        settings: ReplicaSettings,
        log_path: Path,
        on_change: Callable[[], None],
    ) -> None:
        self.revision = revision
        self.instance = instance
        self.log_path = log_path
        self.state = ReplicaState.ACTIVE if instance.ready else ReplicaState.PENDING
        self.reason = ""
        self.started_at: dt.datetime | None = None
        self.ending: Ending | None = None
        """Why it ended without having been told to."""
        self.ended = asyncio.Event()
        self.serving_since = time.monotonic()
        self.start_seconds = 0.0
        """What evicting it costs: its start-up time, or that of a drain that was given up."""
        self.cordoned = self.drained = False
        """It is being evicted, and gets no new requests; it has also finished the others."""
        self.expiring = self.unreachable = self.withdrawn = False
        """For a job: it needs a successor; its node does not answer; it has to leave without waiting for one."""
        self.has_sessions = False
        """It drains, but the data plane still routes its sticky sessions to it."""
        self.drain_deadline = math.inf
        """When its drain ends at the latest, on the monotonic clock."""
        self._unrouted_at = 0.0
        self._output: LogLine | None = None
        self._output_step = 0
        self._machine = machine
        self._launcher = launcher
        self._settings = settings
        self._on_change = on_change
        self._drain = 0.0
        self._why = ""
        self._quick = 0
        self._hint = ""
        self._hint_at = time.monotonic()
        self._woken = asyncio.Event()
        self._task: asyncio.Task[None] | None = None

    @property
    def name(self) -> str:
        return self.instance.name

    @property
    def leaving(self) -> bool:
        return self.instance.leaving

    @property
    def endpoint(self) -> Endpoint:
        return self.instance.port

    def start(self, *, launched: bool = False) -> None:
        """Begin its life; `launched` says that an earlier server has started its process."""
        self._task = asyncio.create_task(self._live(launched), name=f"replica-{self.name}")

    def leave(self, drain: float, why: str) -> None:
        """Let it finish what it has under way, for so many seconds at most, and end it; `why` is for its log. It gets
        nothing new any more: its port was taken from the data plane before. Called again, the shorter time counts."""
        self._drain = min(self._drain, drain) if self.instance.leaving else drain
        self._why = self._why or why
        self.instance.leaving = True
        self.wake()

    def cordon(self, cordoned: bool) -> None:
        """Unlike `leave`, this can be undone, and never cuts a request."""
        if cordoned != self.cordoned:
            self.cordoned, self.drained, self._unrouted_at = cordoned, False, 0.0
            self._on_change()

    def unrouted(self) -> None:
        """The data plane has applied the cordon."""
        if self.cordoned and not self._unrouted_at:
            self._unrouted_at = time.monotonic()
            self.wake()

    def wake(self) -> None:
        """Have it look at its process now."""
        self._woken.set()

    async def detach(self) -> None:
        """Stop looking; its process lives on."""
        if self._task is not None:
            self._task.cancel()
            await asyncio.gather(self._task, return_exceptions=True)

    # - its life -

    async def _live(self, launched: bool) -> None:
        try:
            if launched or await self._launch():
                await self._watch()
            if self.leaving:
                await self._say_goodbye()
        except Exception as error:
            self.ending = Ending(reason="InternalError", message=f"its supervision failed: {error!r}")
            raise
        finally:
            if not self._cancelled():
                await self._machine.kill(token_of(self.name), why="its replica has stopped", grace=self._settings.grace)
                await self._launcher.release(self.name)
                if self.ending is not None:
                    await self._note(f"{self.ending.reason}: {self.ending.message.partition(TAIL_HEADING)[0]}")
                self.ended.set()
                self._on_change()

    @staticmethod
    def _cancelled() -> bool:
        task = asyncio.current_task()
        return task is not None and task.cancelling() > 0

    async def _launch(self) -> bool:
        """Have its process started; False when that will not be."""
        while not self.leaving:
            if self._port_is_taken():
                self._is(
                    ReplicaState.PENDING, f"waiting for port {self.instance.port}, which is in use by another program"
                )
                await self._wait(LAUNCH_AGAIN)
                continue
            try:
                waits = await self._launcher.launch(self.revision, self.instance, str(self.log_path))
            except LaunchError as error:
                self.ending = Ending(reason=error.code, message=error.message, final=True)
                return False
            except OSError as error:
                waits = f"it cannot be started now: {error.strerror}"
            if not waits:
                return True
            self._is(ReplicaState.PENDING, waits)
            await self._wait(LAUNCH_AGAIN)
        return False

    async def _watch(self) -> None:
        """Until its process has ended or it shall leave."""
        missed = 0
        probed = time.monotonic()
        while not self.leaving:
            status = await self._observe()
            self.started_at = status.started_at
            if status.state in _GONE:
                self.ending = await self._with_tail(explain(status, self.revision, was_ready=self.instance.ready))
                if status.sandboxed:
                    message = with_sandbox_hint(self.ending.message, self._launcher.storage_folder)
                    self.ending = msgspec.structs.replace(self.ending, message=message)
                return
            if status.state is not ProcessState.RUNNING:
                if status.state is ProcessState.WAITING and self._is_news(status.reason):
                    await self._note(status.reason)
                self._is(ReplicaState.PENDING, status.reason)
                await self._wait(LAUNCH_AGAIN)
            elif not self.instance.ready:
                if not await self._becomes_ready(status):
                    return
            elif time.monotonic() - probed >= self._settings.look_seconds:
                why_not = await self._answers(self.revision.liveness_path)
                missed = missed + 1 if why_not else 0
                probed = time.monotonic()
                if missed >= MAX_FAILED_PROBES:
                    message = f"it stopped listening on port {self.revision.port} and was terminated"
                    if why_not != probes.SILENT:
                        message = f"it was terminated: {why_not}"
                    self.ending = await self._with_tail(Ending(reason="NotListening", message=message))
                    return
            elif self._unrouted_at and not self.drained:
                await self._check_drained()
            else:
                await self._rest()

    async def _check_drained(self) -> None:
        began, limit = self._unrouted_at, (self.revision.timeouts.request or Timeouts().request) / 2
        connections = await asyncio.to_thread(self._connections)
        if began != self._unrouted_at:
            return
        if not connections:
            self.drained = True
            self._on_change()
        elif time.monotonic() - began > limit:
            # One endless stream must not make the app's held requests time out.
            self.serving_since, self.start_seconds = time.monotonic(), max(self.start_seconds, limit)
            self.cordon(False)
            await self._note(f"it keeps its GPU for now: {connections} connections are still open after {limit:g} s")
        else:
            await self._wait(DRAIN_POLL)

    async def _becomes_ready(self, status: ProcessStatus) -> bool:
        """One probe of one that starts; False when it had its time."""
        why_not = await self._answers(self.revision.readiness_path)
        started_at = status.started_at or dt.datetime.now(dt.UTC)
        age = (dt.datetime.now(dt.UTC) - started_at).total_seconds()
        if not why_not:
            self.instance.ready = True
            self.serving_since, self.start_seconds = time.monotonic(), age
            self._is(ReplicaState.ACTIVE, "")
            return True
        if why_not == probes.SILENT and time.monotonic() - self._hint_at > HINT_SECONDS:
            self._hint_at = time.monotonic()
            found = [port for port in await self._machine.listening(token_of(self.name)) if port != self.instance.port]
            if self.revision.port in found and not status.sandboxed:
                self.instance.port = self.revision.port  # it could not be moved
                return True
            # A sandbox's ports are not the host's. Its relay is about to publish the declared one.
            self._hint = "" if self.revision.port in found else self._elsewhere(found)
        led = self.instance.port != self.revision.port and not self.instance.by_command
        told = why_not == probes.SILENT and led
        why_not = self._hint or why_not
        if (step := int(age // min(startup.PROGRESS_SECONDS, self._settings.start_seconds / 2))) != self._output_step:
            self._output_step = step
            self._output = next((line for line in reversed(await self._tail()) if line.text.strip()), None)
        # Once it listens, its output may be only the access log of our probes.
        output = self._output if why_not == probes.SILENT else None
        if age > (limit := startup.start_timeout(self.revision, self._settings.start_seconds, started_at, output)):
            message = (
                f"it did not respond on port {self.revision.port} within {limit:g} s: {why_not}. If it needs longer, "
                "set WINGBEAT_START_TIMEOUT in its env_vars"
            )
            self.ending = await self._with_tail(Ending(reason="ProbeFailed", message=message, final=True))
            return False
        self._is(ReplicaState.DEPLOYING, startup.progress(age, why_not, self._output))
        self._quick = max(0, self._quick - 1)
        if await self._wait(QUICK_SECONDS if self._quick else probes.pause(age, told=told)):
            self._quick = QUICK_PROBES  # perhaps because it is just about to listen
        return True

    def _elsewhere(self, found: list[int]) -> str:
        """What to say of one that listens, only elsewhere than it declares."""
        if not found:
            return ""
        where = ", ".join(map(str, found))
        return (
            f"it listens on port {where} but declares {self.revision.port}; make them match: "
            f"AppEnvironment(port={found[0]}, ...)"
        )

    async def _say_goodbye(self) -> None:
        if self.instance.ready:
            self._is(ReplicaState.DRAINING, "draining in-flight requests")
            begun = time.monotonic()
            while time.monotonic() - begun < self._drain:
                self.drain_deadline = begun + self._drain
                status = await self._machine.observe(token_of(self.name))
                if status.state in _GONE or (not self.has_sessions and not await asyncio.to_thread(self._connections)):
                    break
                await self._wait(DRAIN_POLL)
        await self._machine.kill(
            token_of(self.name), why=self._why or "the replica is no longer needed", grace=self._settings.grace
        )

    # - what differs for a job -

    def _port_is_taken(self) -> bool:
        return self.instance.port == self.revision.port and not ports.is_free(self.instance.port)

    async def _observe(self) -> ProcessStatus:
        return await self._machine.observe(token_of(self.name))

    def _is_news(self, wait_reason: str) -> bool:
        """Whether it belongs in the log."""
        return bool(self.revision.gpus) and not self.reason

    async def _answers(self, path: str) -> str:
        return await probes.answers(self.instance.port, path)

    def _connections(self) -> int:
        return ports.connections(self.instance.port)

    async def _rest(self) -> None:
        """Between two checks of a ready replica."""
        await self._wait(self._settings.look_seconds)

    # - helpers -

    async def _with_tail(self, ending: Ending) -> Ending:
        return with_tail(ending, [line.text for line in await self._tail()])

    async def _tail(self) -> list[LogLine]:
        lines = await asyncio.to_thread(tail_log, self.log_path, TAIL_LINES * 2)
        return [line for line in lines if line.originator == "user"][-TAIL_LINES:]

    async def _note(self, text: str) -> None:
        with contextlib.suppress(OSError):
            for line in text.splitlines():
                await asyncio.to_thread(append_note, self.log_path, line)

    def _is(self, state: ReplicaState, reason: str) -> None:
        if (state, reason) != (self.state, self.reason):
            self.state, self.reason = state, reason
            self._on_change()

    async def _wait(self, seconds: float) -> bool:
        """Whether something woke us before."""
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(seconds):
                await self._woken.wait()
        woken = self._woken.is_set()
        self._woken.clear()
        return woken


forward_attributes(__name__)
