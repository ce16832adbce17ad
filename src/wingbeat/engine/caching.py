"""Caching around the life of an attempt: asked once before it is launched, told once when it has succeeded.

The catalog is a help, not a part of the work: when it fails or hangs, attempts run as if it had nothing, and say so.
The exception is a task whose cache is serialized. It runs only with the reservation of its key, which makes everyone
else with that key wait for its outputs. A reservation lives by its heartbeat and can be taken over after three missed.
An attempt also waits while its entry cannot be checked: an outage of the storage must not repeat the work.
"""

from __future__ import annotations

import asyncio
import contextlib
import datetime as dt
from collections.abc import Awaitable, Callable, Sequence
from typing import Protocol, TypeVar

import msgspec
import structlog

from wingbeat.engine.draft import Decision, Draft
from wingbeat.engine.facts import InvalidTemplate, TaskFacts, task_facts
from wingbeat.engine.state import EngineState
from wingbeat.plugins import Transition
from wingbeat.resources import ActionId, CacheStatus, PluginPhase, Reason, TaskAction
from wingbeat.resources.event_data import CacheEviction, CacheOutdated
from wingbeat.storage.protocol import with_answer

log = structlog.get_logger("wingbeat.engine")

HEARTBEAT = 10.0
"""Seconds between two heartbeats of a reservation's holder, and between two reconciles of its waiters."""
MISSED = 3
"""Heartbeats after which a reservation is free for others."""
TIMEOUT_SECONDS = 10.0
"""Seconds that an attempt waits for the catalog to answer."""
LEFT_ALONE = 30.0
"""Seconds for which a catalog that hung is not asked again."""
RECHECK_SECONDS = 2.0
"""Between lookups of an entry whose check is pending."""

T = TypeVar("T")


class CatalogAnswer(msgspec.Struct, frozen=True):
    status: CacheStatus
    output_uri: str = ""
    report_uri: str = ""
    source: str = ""
    """The action that made the outputs, for people."""
    problem: str = ""
    """What is missing from an evicted entry, or why a check is pending."""
    pending: bool = False
    """There is an entry, but the storage has not yet shown whether its data is complete."""
    outdated: str = ""
    """With a miss: why an entry of the key may not be used."""
    storage_answer: str = ""
    """With a pending check: see `StorageUnavailable.answer`."""
    key: str = ""
    """With a hit: the key of the entry, if it is not the action's."""


class Catalog(Protocol):
    """Any exception means that it cannot serve now."""

    async def lookup(self, action: TaskAction, facts: TaskFacts, prefix: str) -> CatalogAnswer:
        """HIT with outputs that now are below `prefix`, MISS, EVICTED (their data is missing or damaged), or
        SKIPPED (the run wants it overwritten)."""

    async def put(self, action: TaskAction, output_uri: str) -> None:
        """Keep the outputs of a success; those of the newest execution of a key are the ones that count."""

    async def reserve(self, action: TaskAction, seconds: float) -> ActionId | None:
        """Reserve the action's key for its current attempt, for so long. None when that is done, else who has it.
        An attempt takes over from an earlier one of the same action."""

    async def extend(self, actions: Sequence[TaskAction], seconds: float) -> list[ActionId]:
        """Keep reservations for so long from now; returns the actions that have lost theirs."""

    async def release(self, action: TaskAction) -> None:
        """Free the key, if this attempt or an earlier one of the action has it reserved."""


class Verdict(msgspec.Struct, frozen=True, kw_only=True):
    """What the catalog's answer means for an attempt: `hit` ends it, `wait` holds it back, else it is launched."""

    status: CacheStatus
    hit: CatalogAnswer | None = None
    wait: Transition | None = None
    events: tuple[Reason, ...] = ()
    """Why it is launched although it has an entry."""


class _Unavailable(Exception):
    """The catalog does not answer; the text says why."""


def reserves(action: TaskAction) -> bool:
    """Whether the action runs only with a reservation."""
    if action.is_condition or not action.spec.cache_key:
        return False
    try:
        facts = task_facts(action.spec.task_template)
    except InvalidTemplate:
        return False
    return facts.discoverable and facts.serializable


def can_give_up_reservation(action: TaskAction, state: EngineState) -> bool:
    """An attempt that has run keeps it, also while it is suspended."""
    return state.started_at is None and state.replay is None and reserves(action)


def decide_give_up_reservation(action: TaskAction, state: EngineState, *, now: dt.datetime) -> Decision:
    """Withdraw the launch that has not started, if there is one, so that the cache is looked up before the next."""
    draft, queued = Draft(action, state, now), state.plugin is not None
    draft.state.cache_checked, draft.state.plugin = False, None
    draft.state.generation += queued
    return draft.finish(abort=queued, finalize=True, again=True)


class Caching:
    """The engine's side of a catalog. `find` knows actions by identity."""

    def __init__(
        self,
        catalog: Catalog,
        *,
        requeue: Callable[[ActionId], None],
        find: Callable[[ActionId], TaskAction | None],
        clock: Callable[[], dt.datetime],
    ) -> None:
        self._catalog = catalog
        self._requeue = requeue
        self._find = find
        self._clock = clock
        self._held: dict[ActionId, TaskAction] = {}
        self._waiting: dict[ActionId, dict[ActionId, None]] = {}
        """By who has the reservation: who waits for it to end, in the order in which they came."""
        self._alone_until = 0.0

    # -- before and after an attempt ---------------------------------------------------------------------------------

    async def before(self, action: TaskAction, facts: TaskFacts, prefix: str) -> Verdict:
        """To be asked before an attempt is launched, and never after."""
        answer = CatalogAnswer(CacheStatus.LOOKUP_FAILURE)
        try:
            answer = await self._ask(lambda: self._catalog.lookup(action, facts, prefix))
        except _Unavailable as error:
            log.warning("cache lookup failed", run=action.id.run, action=action.id.action, error=str(error))
        status = answer.status
        if status is CacheStatus.HIT:
            return Verdict(status=status, hit=answer)
        if answer.pending:
            return Verdict(status=status, wait=_wait_for_storage(action, answer))
        if not reserves(action):
            return Verdict(status=status, events=self._eviction(action, answer))
        try:
            holder = await self._ask(lambda: self._catalog.reserve(action, HEARTBEAT * MISSED))
        except _Unavailable as error:
            reason = f"waiting for the cache, which is unavailable (the task's cache is serialized): {error}"
            return Verdict(status=status, wait=_waits(reason))
        if holder is None or self._descends(action, holder):
            self.hold(action)
            return Verdict(status=status, events=self._eviction(action, answer))
        self._waiting.setdefault(holder, {})[action.id] = None
        reason = f"waiting for the outputs of action {holder.action} in run {holder.run}, which has the same cache key"
        return Verdict(status=status, wait=_waits(reason))

    async def after(self, action: TaskAction, facts: TaskFacts, success: Transition) -> tuple[CacheStatus, Transition]:
        """To be called with a success before it is persisted: the status of the cache, and the success with what there
        is to tell."""
        if not (facts.discoverable and action.spec.cache_key):
            return CacheStatus(action.status.cache_status), success
        try:
            await self._ask(lambda: self._catalog.put(action, success.output_uri))
        except _Unavailable as error:
            log.warning("cache write failed", run=action.id.run, action=action.id.action, error=str(error))
            words = f"the outputs could not be written to the cache: {error}"
            told = Reason(message=words, occurred_at=self._clock(), warning=True)
            return CacheStatus.PUT_FAILURE, msgspec.structs.replace(success, reasons=(*success.reasons, told))
        return CacheStatus.POPULATED, success

    def _eviction(self, action: TaskAction, answer: CatalogAnswer) -> tuple[Reason, ...]:
        if answer.outdated:
            message = f"not using the cached outputs of {answer.source}: {answer.outdated}"
            return (Reason(message, self._clock(), data=CacheOutdated(answer.outdated)),)
        if not answer.problem:
            return ()
        log.warning("cached outputs are incomplete", run=action.id.run, action=action.id.action, problem=answer.problem)
        message = f"running again, because the cached outputs of {answer.source or 'an earlier run'} are incomplete"
        return (
            Reason(f"{message}: {answer.problem}", self._clock(), warning=True, data=CacheEviction(answer.problem)),
        )

    # -- reservations ------------------------------------------------------------------------------------------------

    def hold(self, action: TaskAction) -> None:
        """Keep the action's reservation alive, as long as this engine lives and its attempt does."""
        if reserves(action):
            self._held[action.id] = action

    async def release(self, action: TaskAction) -> None:
        """The attempt has ended, one way or another. A failure is no harm: the reservation runs out by itself."""
        if not reserves(action):
            return
        self._held.pop(action.id, None)
        try:
            await self._ask(lambda: self._catalog.release(action))
        except _Unavailable as error:
            log.warning("cache reservation not released", run=action.id.run, action=action.id.action, error=str(error))
        for waiting in self._waiting.pop(action.id, ()):
            self._requeue(waiting)

    async def beat(self) -> None:
        """Tell the catalog of all that is held that it still is."""
        held = list(self._held.values())
        if not held:
            return
        try:
            lost = await self._ask(lambda: self._catalog.extend(held, HEARTBEAT * MISSED))
        except _Unavailable as error:
            log.warning("cache reservations not extended", count=len(held), error=str(error))
            return
        for id in lost:
            # It runs on: what it computes is right, it is only computed twice.
            self._held.pop(id, None)
            log.warning("cache reservation was taken over", run=id.run, action=id.action)

    async def run(self) -> None:
        """Beat until cancelled."""
        while True:
            await asyncio.sleep(HEARTBEAT)
            with contextlib.suppress(Exception):
                await self.beat()

    def _descends(self, action: TaskAction, holder: ActionId) -> bool:
        """Whether `holder` waits for this very action: then nobody would ever move."""
        above = action.parent_id
        while above is not None:
            if above == holder:
                return True
            parent = self._find(above)
            above = parent.parent_id if parent is not None else None
        return False

    async def _ask(self, question: Callable[[], Awaitable[T]]) -> T:
        now = asyncio.get_running_loop().time()
        if now < self._alone_until:
            raise _Unavailable("a recent cache request failed")
        try:
            async with asyncio.timeout(TIMEOUT_SECONDS):
                return await question()
        except TimeoutError:
            self._alone_until = now + TIMEOUT_SECONDS + LEFT_ALONE
            raise _Unavailable(f"the request timed out after {TIMEOUT_SECONDS:g} s") from None
        except Exception as error:
            raise _Unavailable(f"{type(error).__name__}: {error}") from error


def _wait_for_storage(action: TaskAction, answer: CatalogAnswer) -> Transition:
    """Only the log gets the whole error, because its text may differ each time and would add an event for each try."""
    if answer.problem:
        log.warning("cannot check cached outputs", run=action.id.run, action=action.id.action, error=answer.problem)
    waits = "waiting for the storage, to check" if answer.problem else "checking"
    reason = f"{waits} the cached outputs of {answer.source or 'an earlier run'}"
    reason = with_answer(reason, answer.storage_answer)
    seconds = HEARTBEAT if answer.problem else RECHECK_SECONDS
    return Transition(phase=PluginPhase.WAITING_FOR_CACHE, reason=reason, check_after=seconds)


def _waits(reason: str) -> Transition:
    return Transition(phase=PluginPhase.WAITING_FOR_CACHE, reason=reason, check_after=HEARTBEAT)
