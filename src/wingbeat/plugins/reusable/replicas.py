"""Warm processes on this computer: started, found again after a restart, ended when they are idle."""

from __future__ import annotations

import asyncio
import os
import re
import secrets
import time
import zlib
from collections.abc import Awaitable, Callable, Collection, Iterable, Iterator
from functools import partial
from pathlib import Path

import msgspec
import structlog

from wingbeat.concurrency.supervisor import supervise
from wingbeat.execution import TaskExecutionContext
from wingbeat.logs.files import remove_log
from wingbeat.machine import SCRIPT, SHARED, LaunchError, Machine, ProcessState, ProcessStatus
from wingbeat.plugins.attempt.description import NOT_SHARED
from wingbeat.plugins.process import Pending, ProcessSettings
from wingbeat.plugins.process.results import SHUTDOWN
from wingbeat.plugins.process.specs import Specs
from wingbeat.plugins.protocol import PermanentPluginError
from wingbeat.plugins.reusable.connection import Connection, Run
from wingbeat.plugins.reusable.pool import Policy, Pool
from wingbeat.plugins.reusable.warm import WarmProcesses
from wingbeat.resources import ActionId
from wingbeat.scheduling.eviction import Holder, evictor_of
from wingbeat.scheduling.slots import ConcurrencySlots
from wingbeat.sdk import worker
from wingbeat.storage import COPYING_SCRIPT

PREFIX = SHARED + "reuse-"
RUN = "reusable"
"""Stands for the name of a run, in no project, in what the machine knows of these processes."""
WORKER = Path(worker.__file__)
TAIL_LINES = 10
EVICT_AFTER = 1.0
"""Seconds for which an idle worker keeps GPUs that others wait for: its caller may be about to call again."""
_OVER = (ProcessState.EXITED, ProcessState.LOST)

log = structlog.get_logger("wingbeat.reusable")


def identity(token: str) -> ActionId:
    """What the machine calls the process of this launch."""
    _, _, number, name = token.split("-", 3)
    return ActionId("", "", "", RUN, f"{name}-{number}")


class End(msgspec.Struct, frozen=True):
    """How a process ended under an action."""

    status: ProcessStatus
    company: int
    """How many actions were in it."""
    log: str
    tail: list[str] = []
    """The last lines of the log of a process that failed to start."""


class Remote(msgspec.Struct, frozen=True):
    """For a machine whose processes run on other hosts, which differ by queue."""

    prefix: str
    """Begins their tokens, in place of `PREFIX`."""
    connect: Callable[[str], Awaitable[tuple[asyncio.StreamReader, asyncio.StreamWriter]]]
    """Opens the `LaunchSpec.socket` of a token. Raises OSError."""
    slots: ConcurrencySlots | None = None
    """Those of the engine, if they are not the machine's."""
    queue_of: Callable[[str], str] = str
    """The queue that decides where the actions of a queue run; empty for the default one."""


class Replicas(WarmProcesses[End]):
    """Their names are the tokens of their launches."""

    def __init__(
        self, machine: Machine, specs: Specs, settings: ProcessSettings, runtime_dir: Path, remote: Remote | None = None
    ) -> None:
        super().__init__()
        self._remote, self._prefix = remote, remote.prefix if remote else PREFIX
        self._machine = machine
        self.use((remote and remote.slots) or machine.turns)
        self._reservations = machine.turns.reservations
        self._specs = specs
        self._settings = settings
        self._dir = runtime_dir
        self._charged: dict[str, bool] = {}
        self.warnings: dict[str, tuple[str, ...]] = {}
        """By action token: the warnings that its process got while it ran there."""
        self._warned: dict[str, int] = {}
        self._retiring: set[str] = set()
        self._timed_out: set[str] = set()
        self.ended_unseen: dict[str, ProcessStatus] = {}
        """By name: the processes of an earlier server that ended before they could say who was in them."""
        self._adopted: set[str] = set()

    async def start(self, requeue: Callable[[ActionId], None]) -> None:
        """Find what an earlier server left, and begin to look after it. `requeue` is told of actions with news."""
        self._requeue = requeue
        self._machine.on_change(self._changed)
        evictor_of(self._machine).sources.append(self)
        for token in {*await self._machine.tokens(), *await self._settings.places.held()}:
            if not token.startswith(self._prefix):
                continue
            status = await self._machine.observe(token)
            if status.state in _OVER or status.state is ProcessState.UNKNOWN:
                self.ended_unseen |= {token: status} if status.state in _OVER else {}
                await self._remove(token)
                continue
            _, pool_and_setup, _, name = token.split("-", 3)
            key, _, setup = pool_and_setup.partition(".")
            pool = self._pool(key, Policy(name=name))
            self._know(pool, token)
            if setup != self._settings.setup:
                pool.replicas[token].expiring = pool.replicas[token].draining = True
            self._adopted.add(token)
            self._note_status(token, status)
        self._tasks.add(supervise("reusable workers", self._reconcile_forever))

    def _key(self, context: TaskExecutionContext) -> str:
        key = super()._key(context)
        if self._remote is None:
            return key
        placement = (
            self._remote.queue_of(context.queue) or context.queue.partition("/")[0],
            context.action.spec.interruptible,
        )
        return f"{key}{zlib.crc32(repr(placement).encode()):08x}"

    def admit(self, context: TaskExecutionContext, pool: Pool, token: str) -> tuple[str, str]:
        """Place an action within the CPU budget. Returns its process, or else the reason if it waits for CPUs."""
        reservations = self._reservations
        candidates = pool.candidates(token)
        if not candidates:
            reservations.release(token)
            return "", ""
        if reason := reservations.request(token, context.id, context.queue, candidates[0].token, context.user):
            # A busy process has its CPUs already. But it must drain when it is another run's turn to have them.
            candidates = [replica for replica in candidates if pool.busy(replica)]
            if not candidates or reservations.behind_other_run(
                token, ignore=lambda other: other in pool.admitted or other in pool.replicas
            ):
                return "", reason
        name = pool.assign(token, candidates)
        was_idle = self._charged.get(name)
        self._used(pool)
        reservations.release(token)
        self.placed(context.id, pool)
        if was_idle:
            self._offer(pool)
        return name, ""

    def release(self, id: ActionId, token: str) -> None:
        super().release(id, token)
        self.warnings.pop(token, None)
        self._reservations.release(token)

    def _placeable(self, pool: Pool) -> list[str]:
        # The budget wakes the actions that are queued for CPUs.
        free = pool.free_in_busy()
        return [x for index, x in enumerate(pool.next()) if index < free or x not in self._reservations.actions]

    def _reconcile(self) -> None:
        for pool in self.pools.values():
            pool.age(time.monotonic())
            if pool.admitted and pool.needs_successor():
                self._tell(next(iter(pool.admitted)))

    async def grow(self, context: TaskExecutionContext, pool: Pool) -> str:
        """Start what the policy wants for those that wait. Returns why not, if so. Raises PermanentPluginError."""
        while self.lacking(pool):  # others come and go meanwhile
            name = re.sub("[^A-Za-z0-9_.]", "_", pool.policy.name)[:40]
            token = f"{self._prefix}{self._key(context)}.{self._settings.setup}-{secrets.token_hex(4)}-{name}"
            self._know(pool, token)
            id, sized = identity(token), bool(pool.capacity)
            try:
                place = await self._settings.places.find(context.id, context.template, token)
                if isinstance(place, Pending):
                    await self._drop(pool, token)
                    return place.reason
                # The container goes around the worker's command, not the task's.
                bare = msgspec.structs.replace(place, within=place.within and (lambda spec: spec))
                spec = await self._specs.spec(context, token, bare)
                pool.capacity = self._reservations.capacity(spec.memory, spec.gpus, context.id.project)
                if not sized and len(pool.replicas) > pool.capacity:
                    await self._drop(pool, token)
                    continue
                env = {name: value for name, value in spec.env.items() if name not in NOT_SHARED}
                argv = (
                    SCRIPT,
                    str(WORKER),
                    str(self._socket(token)),
                    str(pool.policy.concurrency),
                    str(COPYING_SCRIPT),
                )
                spec = msgspec.structs.replace(
                    spec,
                    action=id,
                    attempt=1,
                    argv=argv,
                    env=env,
                    log_path=self._settings.log_path(id, 1),
                    shared=True,
                    socket=str(self._socket(token)),
                    log_folder=self._log_folder(context.id),
                )
                await self._machine.launch(place.within(spec) if place.within else spec)
            except BaseException as error:
                await self._drop(pool, token)
                if isinstance(error, LaunchError):
                    raise PermanentPluginError(error.code, error.message) from error
                raise
            log.info("process started", environment=pool.policy.name, token=token, processes=len(pool.replicas))
        return ""

    async def reason(self, pool: Pool) -> str:
        """Why nothing of a pool can take an action yet."""
        for token, replica in list(pool.replicas.items()):
            if not replica.ready and not replica.draining:
                status = await self._machine.observe(token)
                if status.state is ProcessState.WAITING or (self._remote and status.reason):
                    return f"a process of the reusable environment {pool.policy.name}: {status.reason}"
                return f"a process of the reusable environment {pool.policy.name} is starting"
        return pool.reason()

    def _connect(self, pool: Pool, name: str) -> Connection:
        path, remote = str(self._socket(name)), self._remote
        return Connection(
            path,
            partial(remote.connect, name) if remote else partial(asyncio.open_unix_connection, path, limit=1 << 26),
            lambda run: self._heard(pool, name, run),
            lambda: self._ready(pool, name),
            again=remote is not None,
        )

    def _ready(self, pool: Pool, name: str) -> None:
        if not (pool.replicas[name].ready or pool.replicas[name].expiring):
            pool.hand_over()
        super()._ready(pool, name)

    def _note_status(self, token: str, status: ProcessStatus) -> None:
        """What a pool needs to know of a worker on another host."""
        pool = next((pool for pool in self.pools.values() if token in pool.replicas), None)
        if pool is None:
            return
        if not pool.replicas[token].ready and status.state not in _OVER:
            self._spawn(self._explain(pool))
        if self._remote is None:
            return
        replica = pool.replicas[token]
        replica.queued = status.state is ProcessState.WAITING
        if status.started_at and status.deadline:
            offset = time.monotonic() - time.time()
            replica.lifetime = status.started_at.timestamp() + offset, status.deadline.timestamp() + offset

    async def _explain(self, pool: Pool) -> None:
        self.explain(pool, await self.reason(pool))

    def _heard(self, pool: Pool, name: str, run: Run) -> None:
        if run.state == "ended" and self._machine.had_memory_kill(name):
            run.state = "running"  # The watchdog is about to kill the worker, and the action ends with it.
        super()._heard(pool, name, run)

    def _log_folder(self, id: ActionId) -> str:
        """Holds the logs of all runs in the action's project and domain."""
        other = msgspec.structs.replace(id, run=f"{id.run}-")
        return os.path.commonpath([self._settings.log_path(each, 1) for each in (id, other)])

    async def status(self, name: str) -> ProcessStatus:
        return await self._machine.observe(name)

    def _socket(self, token: str) -> Path:
        return self._dir / f"r-{token.split('-')[2]}.sock"

    async def _drop(self, pool: Pool, token: str) -> None:
        """It is gone, or never was."""
        pool.replicas.pop(token, None)
        self._charged.pop(token, None)
        self._warned.pop(token, None)
        self._retiring.discard(token)
        self._offer(pool)
        connection = self.connections.pop(token, None)
        if connection is not None:
            await connection.close()
        await self._remove(token)

    async def _remove(self, token: str) -> None:
        await self._machine.forget(token)
        await self._settings.places.release(token)
        self._socket(token).unlink(missing_ok=True)

    async def end(self, name: str, token: str) -> None:
        why = "timeout" if token in self._timed_out else "abort"
        await self._machine.kill(name, why=why, grace=self._settings.grace)

    async def time_out(self, token: str, name: str, grace: float) -> None:
        """`cancel`, with the timeout as the reason if the process has to be killed."""
        self._timed_out.add(token)
        try:
            await self.cancel(token, name, grace)
        finally:
            self._timed_out.discard(token)

    async def retire(self, name: str) -> None:
        self._retiring.add(name)
        await self._machine.kill(name, why="idle", grace=1.0)

    def runs_of(self, name: str, among: Iterable[str] = ()) -> set[str]:
        """The runs that have actions in this process or, if it has none, that wait for it. Of runs whose actions are
        still queued, only those `among` these are found."""
        for pool in self.pools.values():
            if replica := pool.replicas.get(name):
                queued = () if replica.runs else filter(self._places[pool].is_wanted_by, among)
                tokens = replica.runs or pool.admitted
                return {*queued, *(str(self._actions[x].run_id) for x in tokens if x in self._actions)}
        return set()

    def actions_of(self, name: str) -> list[ActionId]:
        """The actions in this process."""
        replicas = (pool.replicas[name] for pool in self.pools.values() if name in pool.replicas)
        return [self._actions[token] for replica in replicas for token in replica.runs if token in self._actions]

    def holders(self) -> Iterator[Holder]:
        for pool in self.pools.values():
            for token, replica in pool.replicas.items():
                if not replica.runs and (replica.ready or token in self._retiring):
                    yield Holder(
                        tokens=frozenset([token]),
                        last_used=replica.idle_since,
                        serving_since=replica.idle_since + EVICT_AFTER,
                        busy=bool(pool.admitted),
                        stopping=not replica.ready,
                    )

    async def refresh(self) -> None:
        """`holders` is always up to date."""

    def evict(self, tokens: Collection[str]) -> None:
        for pool in self.pools.values():
            for token in (pool.replicas.keys() & tokens) - self._retiring:
                pool.replicas[token].ready = False
                self._retiring.add(token)
                self._offer(pool)
                self._spawn(self.retire(token))

    def _used(self, pool: Pool) -> None:
        """A process without an action, or whose actions all wait for children, is charged no CPU."""
        for token, replica in pool.replicas.items():
            idle = replica.ready and not pool.busy(replica)
            if self._charged.get(token, False) != idle:
                self._charged[token] = idle
                self._machine.set_waiting(identity(token), idle)

    def _changed(self, id: ActionId) -> None:
        if id.run == RUN and not id.project:
            for token in [token for token in self.connections if identity(token) == id]:
                self._spawn(self._observe(token))

    def _pass_on_warnings(self, name: str, warnings: tuple[str, ...]) -> None:
        for pool in self.pools.values():
            if name in pool.replicas and (new := warnings[self._warned.get(name, 0) :]):
                self._warned[name] = len(warnings)
                for token in pool.replicas[name].runs:
                    self.warnings[token] = self.warnings.get(token, ()) + new
                    self._tell(token)

    async def _observe(self, token: str) -> None:
        status = await self._machine.observe(token)
        self._pass_on_warnings(token, status.warnings)
        self._note_status(token, status)
        if status.state not in _OVER or token not in self.connections:
            return
        if status.killed == SHUTDOWN and not self._remote:  # The next server needs the record of its end.
            return
        path = self._settings.log_path(identity(token), 1)
        failed_to_start = not self.connections[token].greeted and status.state is ProcessState.EXITED
        failed_to_start &= token not in self._retiring and token not in self._adopted
        if token in self._adopted and not self.connections[token].greeted:
            self.ended_unseen[token] = status
        tail = await self._settings.log_tail(path, TAIL_LINES) if failed_to_start else []
        if token not in self.connections:
            return
        pool, left = self._ended(token, lambda company: End(status=status, company=company, log=path))
        if failed_to_start and not any(replica.ready for replica in pool.replicas.values()):
            self._fail(pool, End(status=status, company=0, log=path, tail=tail))
        await self._drop(pool, token)
        if not left:
            await asyncio.to_thread(remove_log, path)
        self._after_end(pool, left)
