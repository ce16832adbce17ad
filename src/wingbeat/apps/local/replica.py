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
import structlog

from wingbeat.apps import shutdown
from wingbeat.apps.backend import ReplicaState, Revision, Timeouts
from wingbeat.apps.local import ports, probes, startup
from wingbeat.apps.local.dataplane import Endpoint
from wingbeat.apps.local.endings import TAIL_HEADING, TAIL_LINES, Ending, explain, with_tail
from wingbeat.apps.local.health import Health
from wingbeat.apps.local.launcher import Launcher, token_of
from wingbeat.apps.local.state import Instance
from wingbeat.logs import LogLine
from wingbeat.logs.files import append_note, tail_log
from wingbeat.machine import LaunchError, LocalMachine, Machine, ProcessState, ProcessStatus
from wingbeat.machine.sandbox.hints import with_sandbox_hint
from wingbeat.sdk.runtime.freezes import FROZEN_SECONDS, FreezeDetector

LAUNCH_AGAIN = 2.0
"""Seconds until a launch is tried again for which the computer lacked something."""
PROBE_SECONDS = 10.0
"""Between two probes of whether a ready replica still listens."""
HEARTBEAT_SECONDS = 1.0
"""Between two checks of whether it is frozen."""
FROZEN = "is frozen"
QUICK_SECONDS, QUICK_PROBES = 0.002, 5
"""Between probes of one of which something was heard, and how many of these."""
HINT_SECONDS = 3.0
"""Between two probes of whether one that starts listens on another port."""
DRAIN_POLL = 0.05
_GONE = (ProcessState.EXITED, ProcessState.LOST, ProcessState.UNKNOWN)
log = structlog.get_logger("wingbeat.apps")


class ReplicaSettings(msgspec.Struct, frozen=True, kw_only=True):
    start_seconds: float = 300.0
    """How long a process may run before it answers."""
    grace: float = shutdown.SHORT_SECONDS
    look_seconds: float = PROBE_SECONDS
    frozen_seconds: float = FROZEN_SECONDS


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
        """Its job needs a successor; it cannot take requests now, but may recover; its job has to leave at once."""
        self.other_isolation = not (instance.private_port or revision.queue)
        """It was adopted from a server with another `--isolation`, or from one that left its port open."""
        self.replaces = False
        """Working replicas end once it is ready."""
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
        self._drain = revision.timeouts.request  # for one that an earlier server told to leave
        self._why = self._urgency = ""
        self._health = Health(revision)
        self._detector: FreezeDetector | None = None
        self._start_probe = probes.StartProbe(lambda: self._responds(probes.FIRST_RESPONSE_SECONDS))
        self._freeze_check_at = time.monotonic() + HEARTBEAT_SECONDS
        self._probe_at = time.monotonic() + settings.look_seconds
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

    def leave(self, drain: float, why: str, *, urgent: bool = False) -> None:
        """Let it finish what it has under way, for so many seconds at most, and end it; `why` is for its log. It gets
        nothing new any more: its port was taken from the data plane before. Called again, the shorter time counts.
        `urgent`: somebody waits for its end."""
        self._drain = min(self._drain, drain) if self.instance.leaving else drain
        self._why = self._why or why
        self._urgency = self._urgency or (why if urgent else "")
        self.instance.leaving = True
        self.wake()

    def cordon(self, cordoned: bool) -> None:
        """Unlike `leave`, this can be undone, and never cuts a request."""
        if cordoned != self.cordoned:
            self.cordoned, self.drained, self._unrouted_at = cordoned, False, 0.0
            self._on_change()
            self.wake()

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
            self._start_probe.cancel()
            if not self._cancelled():
                grace = 0.0 if self._health.freeze else self._settings.grace
                await self._machine.kill(token_of(self.name), why=self._why or "its replica has stopped", grace=grace)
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
        while not self.leaving:
            status = await self._observe()
            self.started_at = status.started_at
            if status.other_isolation and not self.other_isolation:
                self.other_isolation = True
                self._on_change()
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
            elif ending := await self._check_health(status):
                self.ending = await self._with_tail(ending)
                return
            elif self._unrouted_at and not self.drained:
                await self._check_drained()
            else:
                silence = self._health.silence and f"{self._title} {self._health.silence}"
                self._is(ReplicaState.PENDING if silence else ReplicaState.ACTIVE, silence or self._placement)
                await self._wait(min(HEARTBEAT_SECONDS, self._settings.look_seconds))

    async def _check_health(self, status: ProcessStatus) -> Ending | None:
        """Takes it out of the routing or back in. Returns why it has to be ended, if it does."""
        health, ending = self._health, await self._check_freeze(status)
        if ending is None and time.monotonic() >= self._probe_at:
            health.note_probe(await self._answers(self.revision.liveness_path), time.monotonic())
            self._probe_at = time.monotonic() + self._settings.look_seconds
            if health.failing:
                ending = health.dead(time.monotonic(), has_requests=bool(await asyncio.to_thread(self._connections)))
        if ending is None and self.unreachable != bool(health.silence):
            self.unreachable = bool(health.silence)
            self._on_change()
            news = f"{health.silence}, and gets no requests" if health.silence else "answers again"
            log.warning(f"a replica {news}", replica=self.name, job=self._placement)
            await self._note(f"{self._title} {news}")
        return ending

    async def _check_freeze(self, status: ProcessStatus) -> Ending | None:
        if time.monotonic() >= self._freeze_check_at:
            freeze, pause = await self._freeze(status), HEARTBEAT_SECONDS / 2
            if freeze == FROZEN and not self._health.freeze:
                problem = await self._responds(probes.PROBE_SECONDS)
                if not isinstance(problem, probes.TimedOut):  # Its other workers serve.
                    freeze, pause = "", self._settings.look_seconds
            self._health.note_freeze(freeze, time.monotonic())
            self._freeze_check_at = time.monotonic() + pause
        return self._health.frozen_too_long(time.monotonic(), self._frozen_seconds())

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
        path = self.revision.readiness_path
        why_not = await (self._answers(path) if path else self._start_probe.poll())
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
            lines = await self._tail(startup.SCANNED_LINES)
            self._output = next((line for line in reversed(lines) if line.text.strip()), None)
            if startup.workers_keep_dying(lines):
                message = f"its workers kept exiting before it responded on port {self.revision.port}"
                self.ending = await self._with_tail(Ending(reason="Crashed", message=message))
                return False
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
        if why_not is probes.NO_RESPONSE:  # The probe has waited, and may be answered at any moment.
            return True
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
        """See `wingbeat.apps.shutdown`. What is frozen or was never ready is left to the kill in `_live`."""
        if not self.instance.ready:
            return
        self._is(ReplicaState.DRAINING, self.reason if self.unreachable else "draining in-flight requests")
        begun = time.monotonic()
        while time.monotonic() - begun < self._drain:
            self.drain_deadline = begun + self._drain
            status = await self._machine.observe(token_of(self.name))
            if status.state in _GONE:
                return
            if ending := await self._check_freeze(status):
                self.ending = ending
                return
            if not (self._health.freeze or self.has_sessions) and not await asyncio.to_thread(self._connections):
                break
            await self._wait(DRAIN_POLL)
        if not self._health.freeze:
            self.unreachable = False
            self._is(ReplicaState.DRAINING, "waiting for it to exit")
            await self._terminate()

    async def _terminate(self) -> None:
        """SIGTERM, and SIGKILL once its time has run out. That time can shrink meanwhile."""
        token, short, begun = token_of(self.name), self._settings.grace, time.monotonic()
        full = shutdown.exit_seconds(self.revision.timeouts, short)
        why = self._why or "the replica is no longer needed"
        ending = asyncio.create_task(self._machine.kill(token, why=why, grace=full + short))
        ending.add_done_callback(lambda _: self.wake())
        try:
            while not ending.done():
                urgency = self._urgency or self._needed_resource()
                limit = short if urgency else full
                if (left := begun + limit - time.monotonic()) <= 0:
                    await self._machine.kill(token, why=shutdown.out_of_time(limit, urgency), grace=0)
                    break
                await self._wait(left)
            await ending
        finally:
            ending.cancel()

    def _needed_resource(self) -> str:
        if self.cordoned:
            return "its GPU is needed"
        fixed = self.instance.port == self.revision.port and not self.revision.queue
        return "the next replica needs its port" if fixed else ""

    # - what differs for a job -

    _placement = ""

    @property
    def _title(self) -> str:
        return f"the replica {self._placement or self.name}"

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

    async def _responds(self, seconds: float) -> str:
        port, h2c = self.instance.port, self.revision.h2c
        return await probes.responds("127.0.0.1", port, None, h2c=h2c, replaces=self.replaces, seconds=seconds)

    async def _freeze(self, status: ProcessStatus) -> str:
        """For `Health.note_freeze`."""
        if self._detector is None:
            roots = [status.pid]
            if status.sandboxed and isinstance(self._machine, LocalMachine):
                roots = await self._machine.first_processes(token_of(self.name))
            self._detector = FreezeDetector(roots, {self.instance.port, self.revision.port})
        return FROZEN if await asyncio.to_thread(self._detector.frozen) else ""

    def _frozen_seconds(self) -> float:
        return self._settings.frozen_seconds

    # - helpers -

    async def _with_tail(self, ending: Ending) -> Ending:
        return with_tail(ending, [line.text for line in await self._tail()])

    async def _tail(self, count: int = TAIL_LINES) -> list[LogLine]:
        lines = await asyncio.to_thread(tail_log, self.log_path, count + TAIL_LINES)
        return [line for line in lines if line.originator == "user"][-count:]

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
