"""The warm processes of all reusable environments, wherever they run: who is in which, and who is told of what.

A subclass says how one is started and ended: as a process of this computer, or as a pod of a cluster.
"""

from __future__ import annotations

import abc
import asyncio
import time
from collections.abc import Callable, Collection, Coroutine
from typing import Any, Generic, TypeVar

import structlog

from wingbeat._aliases import forward_attributes
from wingbeat.execution import Contract, TaskExecutionContext
from wingbeat.plugins.attempt.replay import replay_variables
from wingbeat.plugins.protocol import TAKEN_ALONG
from wingbeat.plugins.reusable.connection import Connection, Run
from wingbeat.plugins.reusable.pool import Policy, Pool, Replica, environment_of
from wingbeat.resources import ActionId, ErrorInfo, ErrorKind
from wingbeat.sdk.replay.contract import LAUNCH_VARIABLE

RECONCILE_SECONDS = 1.0
"""Between two checks for idle workers."""
QUICK_SECONDS = 0.25
"""An action that takes no longer is told of as what it came to, not as running first."""
CONNECT_SECONDS = 10.0
"""For a process that was there before this server to say what it runs."""

log = structlog.get_logger("wingbeat.reusable")
E = TypeVar("E")


def run_request(
    context: TaskExecutionContext, token: str, arguments: Collection[str], contract: Contract | None = None
) -> dict[str, Any]:
    """What a warm process is told of an action; `arguments` is the task's own command line."""
    id = context.id
    base = context.action.spec.run_output_base
    return {
        "token": token,
        "argv": list(arguments),
        "identity": [
            *("--run-base-dir", base, "--run-name", id.run, "--name", id.action),
            *("--project", id.project, "--domain", id.domain, "--org", id.org),
        ],
        "env": {
            "ACTION_NAME": id.action,
            "RUN_NAME": id.run,
            "FLYTE_ATTEMPT_NUMBER": str(context.attempt - 1),
            "FLYTE_INTERNAL_EXECUTION_ID": id.run,
            "_U_RUN_BASE": base,
        },
        "attempt": context.attempt,
        "replay": replay_variables(context, contract or Contract("")).get(LAUNCH_VARIABLE, ""),
    }


def taken_along(why: str) -> ErrorInfo:
    """The error of an action that ended because of another one in its worker. It costs no retry."""
    return ErrorInfo(message=why, code=TAKEN_ALONG, kind=ErrorKind.SYSTEM)


class WarmProcesses(abc.ABC, Generic[E]):
    """Actions go by the tokens of their launches, processes by names of their own. `E` tells how a process ended."""

    def __init__(self) -> None:
        self.pools: dict[str, Pool] = {}
        self.connections: dict[str, Connection] = {}
        self.ends: dict[str, E] = {}
        """By action token: how its process ended under it. Kept until the action is finalized."""
        self.suspects: set[ActionId] = set()
        """They were in a process that crashed with others; see pool.py."""
        self._actions: dict[str, ActionId] = {}
        """Of actions, by token: the action to requeue."""
        self._tokens: dict[ActionId, str] = {}
        self._waiting: set[ActionId] = set()
        self._watched: set[str] = set()
        """Tokens of actions whose end somebody waits for in `run_action`: for these nobody needs to be woken."""
        self._tasks: set[asyncio.Task[None]] = set()
        self._requeue: Callable[[ActionId], None] = lambda id: None

    # - what a subclass says -

    @abc.abstractmethod
    async def end(self, name: str, token: str) -> None:
        """End a process with all that is in it, since this action of it cannot be ended alone."""

    @abc.abstractmethod
    async def retire(self, name: str) -> None:
        """End a process that is idle."""

    @abc.abstractmethod
    def _connect(self, pool: Pool, name: str) -> Connection: ...

    def _used(self, pool: Pool) -> None:
        """Others are in the processes of a pool now."""

    def _reconcile(self) -> None:
        """Called now and then."""

    # - life -

    async def close(self) -> None:
        for task in list(self._tasks):
            task.cancel()
        await asyncio.gather(*self._tasks, return_exceptions=True)
        for connection in list(self.connections.values()):
            await connection.close()

    def _key(self, context: TaskExecutionContext) -> str:
        return environment_of(context).key

    def _pool(self, key: str, policy: Policy) -> Pool:
        pool = self.pools.get(key)
        if pool is None:
            pool = self.pools[key] = Pool(policy)
        return pool

    def pool(self, context: TaskExecutionContext, token: str) -> Pool:
        """The pool of an action's environment."""
        self._actions[token] = context.id
        self._tokens[context.id] = token
        policy = environment_of(context).policy
        pool = self._pool(self._key(context), policy)
        pool.policy = policy
        if context.id in self.suspects:
            pool.suspects.add(token)
        if context.id in self._waiting:
            pool.parents.add(token)
        return pool

    def _know(self, pool: Pool, name: str) -> None:
        pool.replicas[name] = Replica(token=name, idle_since=time.monotonic())
        self.connections[name] = self._connect(pool, name)

    async def _reconcile_forever(self) -> None:
        while True:
            await asyncio.sleep(RECONCILE_SECONDS)
            self._reconcile()
            for key, pool in list(self.pools.items()):
                for name in pool.surplus(time.monotonic()):
                    pool.replicas[name].ready = False
                    self._spawn(self.retire(name))
                if not pool.replicas and not pool.waiting:
                    del self.pools[key]

    # - one action -

    async def run_action(self, pool: Pool, token: str, name: str, request: Callable[[], dict[str, Any]]) -> Run | None:
        """Have an action run in a process, or look how it stands there; None while that is not known. `request` makes
        what the process is told, if it has to be. Raises SlotTaken."""
        connection, room = self.connections[name], pool.replicas.get(name)
        if not connection.ready.is_set():
            # It was there before this server, or is behind a network that breaks.
            await connection.wait_ready(CONNECT_SECONDS)
            if not connection.ready.is_set():
                if name in pool.replicas:  # it may have ended meanwhile
                    # Whoever is in it is told when it answers.
                    pool.take(token, name)
                return None
        run = connection.runs.get(token)
        if run is None:
            if room is not None and token not in room.runs:
                if len(room.runs) >= pool.policy.concurrency:
                    # Given this place by an earlier server, which did not get to use it; others have it now.
                    raise SlotTaken
                pool.take(token, name)
                self._used(pool)
            connection.send("run", **request())
        if run is None or run.state != "ended":
            self._watched.add(token)
            try:
                run = await connection.settled(token, QUICK_SECONDS)
            finally:
                self._watched.discard(token)
        return run

    async def cancel(self, token: str, name: str, grace: float) -> None:
        """End an action: alone if it lets itself be cancelled within `grace` seconds, else with its process."""
        connection = self.connections.get(name)
        if connection is None or token in self.ends:
            return
        run = connection.runs.get(token)
        if run is not None and run.state == "ended":
            return
        await connection.wait_ready(grace)
        # Also when it is not known there: what was asked for a moment ago may be about to begin.
        connection.send("cancel", token=token)
        run = await connection.settled(token, grace)
        if run is None or run.state != "ended":
            await self.end(name, token)

    async def sweep(self, live: Collection[str], grace: float) -> None:
        """End what runs in processes of an earlier server for actions that have gone on without it. `live` are the
        tokens of all others."""
        for name, connection in list(self.connections.items()):
            await connection.wait_ready(CONNECT_SECONDS)
            for token in [token for token in connection.runs if token not in live and token not in self._actions]:
                await self.cancel(token, name, grace)
                connection.forget(token)

    def release(self, id: ActionId, token: str) -> None:
        """Nothing more is asked about this action."""
        for pool in self.pools.values():
            pool.leave(token, time.monotonic())
            pool.suspects.discard(token)
        for connection in self.connections.values():
            connection.forget(token)
        self.ends.pop(token, None)
        self._actions.pop(token, None)
        if self._tokens.get(id) == token:
            del self._tokens[id]
            self._waiting.discard(id)

    def withdraw(self, id: ActionId, token: str) -> None:
        """Take a paused action out of its pool's queue, so that those behind it move up."""
        pools = [pool for pool in self.pools.values() if token in pool.waiting]
        self.release(id, token)
        for pool in pools:
            self._offer(pool)

    # - news -

    def _ready(self, pool: Pool, name: str) -> None:
        replica = pool.replicas[name]
        replica.ready = True
        replica.idle_since = time.monotonic()
        for token in replica.runs:
            self._tell(token)
        self._used(pool)
        self._offer(pool)

    def _heard(self, pool: Pool, name: str, run: Run) -> None:
        if run.state == "ended":
            pool.leave(run.token, time.monotonic())
            self._used(pool)
            self._offer(pool)
        elif name in pool.replicas and run.token not in pool.replicas[name].runs:
            pool.take(run.token, name)
        if run.token not in self._watched:
            self._tell(run.token)

    def _tell(self, token: str) -> None:
        if token in self._actions:
            self._requeue(self._actions[token])

    def _offer(self, pool: Pool) -> None:
        """Have those looked at again that could have a place now."""
        for token in pool.next():
            self._tell(token)

    def set_waiting(self, id: ActionId, waiting: bool) -> None:
        """Say that an action waits for its children, or no longer does."""
        (self._waiting.add if waiting else self._waiting.discard)(id)
        token = self._tokens.get(id)
        if token is None:
            return
        for pool in self.pools.values():
            if any(token in replica.runs for replica in pool.replicas.values()):
                (pool.parents.add if waiting else pool.parents.discard)(token)
                self._used(pool)
                if waiting and pool.waiting:
                    # There may be a need for one process more now.
                    self._tell(next(iter(pool.waiting)))

    def _ended(self, name: str, end: Callable[[int], E]) -> tuple[Pool, list[str]]:
        """A process is gone. `end` makes what its actions are told, of how many there were. Returns its pool, and
        their tokens: these have to be told once it is forgotten."""
        pool = next(pool for pool in self.pools.values() if name in pool.replicas)
        left = [token for token in pool.replicas[name].runs if token not in self.ends]
        for token in left:
            self.ends[token] = end(len(left))
        for token in left:
            pool.leave(token, time.monotonic())
        return pool, left

    def _after_end(self, pool: Pool, left: Collection[str]) -> None:
        for token in left:
            self._tell(token)
        self._offer(pool)
        for token in pool.waiting:
            self._tell(token)
            break

    # - tasks -

    def _spawn(self, work: Coroutine[Any, Any, None]) -> None:
        task = asyncio.create_task(work)
        self._tasks.add(task)
        task.add_done_callback(self._done)

    def _done(self, task: asyncio.Task[None]) -> None:
        self._tasks.discard(task)
        if not task.cancelled() and task.exception() is not None:
            log.error("reusable environments", exc_info=task.exception())


class SlotTaken(Exception):
    """Others have the place that an action was given."""


forward_attributes(__name__)
