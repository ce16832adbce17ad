"""The shell around the rules: reads an action, gathers what the rules need to know, carries out what they decide.

One reconcile at a time per action, many actions at once. Level-based: a wake-up says only *which* action to look at,
never what happened. Wake-ups come from the store's watch (not for our own writes), from plugins, and from times that
decisions name.
"""

from __future__ import annotations

import asyncio
import contextlib
import datetime as dt
import os
import time
from collections.abc import Awaitable, Callable
from pathlib import Path
from typing import Any

import msgspec
import structlog

from wingbeat.crashpoints import crash_point
from wingbeat.engine.caching import Caching, Catalog
from wingbeat.engine.checkpoints import RETRY_SECONDS, needs_lookup, newest_checkpoint, resuming_from
from wingbeat.engine.clock import JUMP, Clock, moved
from wingbeat.engine.collector import finished_at, settled
from wingbeat.engine.conditions import Announce, Conditions
from wingbeat.engine.decide import (
    Policy,
    Step,
    abort_event,
    decide_cache_hit,
    decide_invalid,
    decide_transition,
    decide_wait,
    next_step,
)
from wingbeat.engine.draft import Decision, Draft
from wingbeat.engine.facts import TaskFacts, parse_template, task_facts, validation_problem
from wingbeat.engine.gathering import Gathering
from wingbeat.engine.lookahead import Lookahead
from wingbeat.engine.patience import OutOfPatience, Patience
from wingbeat.engine.settling import Settling
from wingbeat.engine.state import EndedAttempt, EngineState, read_state, written_at
from wingbeat.engine.timeouts import overdue
from wingbeat.execution import BadOutputBase, TaskExecutionContext
from wingbeat.execution.fields import Mode, review_template
from wingbeat.plugins import PermanentPluginError, Plugin, PluginRegistry, Transition
from wingbeat.plugins.validation import validated
from wingbeat.resources import (
    ActionId,
    ActionPhase,
    CacheStatus,
    ErrorInfo,
    ErrorKind,
    PluginPhase,
    Reason,
    TaskAction,
)
from wingbeat.resources.taskaction import (
    ANNOTATION_ABORT_REASON,
    ANNOTATION_ABORTED_BY,
    FINALIZER,
)
from wingbeat.storage import Storage, StorageUnavailable
from wingbeat.storage.readonly import set_tree_writable
from wingbeat.stores import EVERYTHING, Conflict, MetadataPatch, NotFound, Store, Unavailable
from wingbeat.stores.cache import Informer
from wingbeat.stores.workqueue import Priority, WorkQueue
from wingbeat.supervisor import supervise

log = structlog.get_logger("wingbeat.engine")

IN_FLIGHT = 128
"""Reconciles under way at once; they mostly wait for the store and for processes to end."""
FIRST_RETRY, LAST_RETRY = 0.1, 10.0
"""Seconds before another look when the store is away or a reconcile broke; doubles between the two."""


ContextBuilder = Callable[[TaskAction, EngineState, Any, dt.datetime], TaskExecutionContext]
"""Raises BadOutputBase."""
Trace = Callable[[TaskAction], contextlib.AbstractContextManager[None]]
"""What is entered for the time of one reconcile."""


class Controller:
    """Reconciles every action of a store until it is stopped."""

    def __init__(
        self,
        store: Store,
        registry: PluginRegistry,
        context: ContextBuilder,
        *,
        catalog: Catalog | None = None,
        announce: Announce | None = None,
        policy: Policy | None = None,
        clock: Clock | None = None,
        kill_timeout: float = 120.0,
        plugin_timeout: float = 120.0,
        trace: Trace | None = None,
        storage: Storage | None = None,
        review: Mode | None = None,
    ) -> None:
        """A plugin has `plugin_timeout` seconds for one look, and `kill_timeout` to end an attempt. Checkpoints are
        looked up in `storage`; without it, a retry gets the path of the previous attempt's. `review` is
        for actions from a control plane that does not check their fields against Wingbeat's rules."""
        self._review = review
        self._storage = storage
        self._trace = trace
        self._store = store
        self._registry = registry
        self._build_context = context
        self._policy = policy or Policy()
        self._clock = clock = clock or Clock(steady=time.monotonic)
        self._kill_timeout = kill_timeout
        self._patience = Patience(plugin_timeout)
        self._informer = Informer(store, store.work)
        self._caching = (
            Caching(catalog, wake=self.wake, find=self._informer.get, clock=clock) if catalog is not None else None
        )
        self._queue: WorkQueue[ActionId] = WorkQueue(first_retry_seconds=FIRST_RETRY, last_retry_seconds=LAST_RETRY)
        self._conditions = Conditions(announce, self.wake)
        self._lookahead = Lookahead(registry, self.wake)
        self._gathering = Gathering(self._queue.add_after)
        self._settling = Settling(store, written=self._informer.observe, failed=self._unsettled)
        self._own_writes: dict[ActionId, str] = {}
        self._writing: dict[ActionId, int] = {}
        """Actions with a write of ours under way, and the newest version that the watch told of meanwhile."""
        self._stuck: dict[ActionId, float] = {}
        """Deleted actions whose processes could not be ended so far, and since when."""
        self._freed: dict[ActionId, EndedAttempt] = {}
        """Ended attempts that this server has cleaned up after, while their actions still name them."""
        self._unsure: set[ActionId] = set()
        """Actions with a write whose outcome we were not told: what we know of them may be out of date."""
        self._ahead: dict[str, float] = {}
        """States that were written later than it was when we began, and by how many seconds: the clock was set back
        while no server ran."""
        self._running: dict[ActionId, asyncio.Task[None]] = {}
        self._main: asyncio.Task[None] | None = None
        self._following: asyncio.Task[None] | None = None
        self._beating: asyncio.Task[None] | None = None
        self.reconciles = 0

    # -- life --------------------------------------------------------------------------------------------------------

    async def start(self) -> None:
        """Begin; returns when every action that is there has been queued once."""
        self._informer.add_handler(self._changed)
        failed: list[Exception] = []
        self._following = supervise("TaskAction watch", lambda: self._follow(failed))
        synced = asyncio.create_task(self._informer.synced.wait())
        await asyncio.wait({synced, self._following}, return_when=asyncio.FIRST_COMPLETED)
        if not self._informer.synced.is_set():
            synced.cancel()
            await self._following
            raise failed[0]
        self._resume()
        self._main = supervise("reconciler", self._work)
        if self._caching is not None:
            self._beating = supervise("cache reservations", self._caching.run)

    async def _follow(self, failed: list[Exception]) -> None:
        """An error before the first sync goes to `failed`, for `start` to raise. Later ones restart the watch."""
        for action in self.live_actions():  # A crash may have dropped an event on its way to the queue.
            self.wake(action.id)
        try:
            await self._informer.run()
        except Exception as error:
            if self._informer.synced.is_set():
                raise
            failed.append(error)

    def _resume(self) -> None:
        """Plugins that count what is under way learn of all of it before anything new may begin."""
        live = self.live_actions()
        now = self._clock()
        for action in live:
            ahead = ((written_at(action) or now) - now).total_seconds()
            if ahead >= JUMP:
                self._ahead[action.status.state_json] = ahead
        if self._ahead:
            behind = round(max(self._ahead.values()), 1)
            log.warning("the system clock was set back; timeouts were adjusted", seconds=behind)
        for action in live:
            plugin = None if action.is_condition else self._registry.resolve(action.spec.task_type)
            if plugin is None or plugin.resume is None:
                continue
            # What cannot be understood is told by its first reconcile.
            with contextlib.suppress(ValueError):
                context = self._context(action, read_state(action), parse_template(action.spec.task_template), now)
                plugin.resume(context)

    async def stop(self) -> None:
        """Finish the reconciles under way and begin no more. What was not done is found again at the next start."""
        if self._main is not None:
            self._main.cancel()
            with contextlib.suppress(asyncio.CancelledError):
                await self._main
        if self._running:
            await asyncio.wait(self._running.values(), timeout=10)
        for task in self._running.values():
            task.cancel()
        await self._conditions.stop()
        await self._settling.close()
        for other in (self._beating, self._following):
            if other is not None:
                other.cancel()
                await asyncio.gather(other, return_exceptions=True)

    def wake(self, id: ActionId) -> None:
        """Look at this action soon."""
        self._queue.add(id)

    def live_actions(self) -> list[TaskAction]:
        """Actions that are not terminal, as last seen."""
        return [a for a in self._informer.items() if not a.terminal]

    @property
    def queue_depth(self) -> int:
        """Actions that wait for a worker."""
        return len(self._queue)

    @property
    def informer(self) -> Informer:
        return self._informer

    def _changed(self, old: TaskAction | None, new: TaskAction | None) -> None:
        if new is None:
            assert old is not None
            self._forget(old)
            return
        if old is not None:
            self._gathering.drop(old.id)
        id = new.id
        admitted = self._lookahead.admits(new)
        if self._own_writes.get(id) == new.metadata.resource_version or settled(new):
            return
        if id in self._writing:
            # Most likely our own write, told before it returned. `_write` knows when it has.
            self._writing[id] = max(self._writing[id], int(new.metadata.resource_version))
            return
        if admitted:
            # Garbage collection may copy a log for each action, and must not hold up live ones.
            urgent = self._informer.synced.is_set() and not (new.deleting and new.terminal)
            self._queue.add(id, Priority.NORMAL if urgent else Priority.BACKLOG)

    def _forget(self, action: TaskAction) -> None:
        """It is gone, or there is nothing left to do for it."""
        id = action.id
        self._gathering.forget(id)
        self._own_writes.pop(id, None)
        self._conditions.forget(id, ended=action.terminal)
        self._freed.pop(id, None)
        self._unsure.discard(id)
        self._stuck.pop(id, None)
        self._lookahead.forget(id)

    async def _work(self) -> None:
        slots = asyncio.Semaphore(IN_FLIGHT)
        while True:
            await slots.acquire()
            id = await self._queue.get()
            self._running[id] = asyncio.create_task(self._one(id, slots), name=id.action)

    async def _one(self, id: ActionId, slots: asyncio.Semaphore) -> None:
        try:
            await self._reconcile_until_settled(id)
            self._queue.forget(id)
        except Unavailable as error:
            wait = self._queue.retry(id)
            log.error("store unavailable", run=id.run, action=id.action, error=str(error), next_try_seconds=wait)
        except Exception:
            wait = self._queue.retry(id)
            log.exception("reconcile failed", run=id.run, action=id.action, next_try_seconds=wait)
        finally:
            del self._running[id]
            self._queue.done(id)
            slots.release()

    async def _reconcile_until_settled(self, id: ActionId) -> None:
        """Reconcile, and again while the rules ask for it at once or a write met a conflict."""
        while True:
            try:
                if not await (self._reconcile(id) if self._trace is None else self._traced(self._trace, id)):
                    return
            except NotFound:
                return
            except Conflict:
                self._informer.observe(await self._store.get(id))

    async def _traced(self, trace: Trace, id: ActionId) -> bool:
        action = self._informer.get(id)
        with trace(action) if action is not None else contextlib.nullcontext():
            return await self._reconcile(id)

    # -- one reconcile -----------------------------------------------------------------------------------------------

    def _context(self, action: TaskAction, state: EngineState, template: Any, now: dt.datetime) -> TaskExecutionContext:
        return resuming_from(self._build_context(action, state, template, now), state.checkpoint)

    async def _reconcile(self, id: ActionId) -> bool:
        """One pass over one action; True asks for another at once."""
        if id in self._unsure:
            # A launch that the lost write took back must not be made from what we knew before it.
            self._informer.observe(await self._store.get(id))
            self._unsure.discard(id)
        action = self._informer.get(id)
        if action is None:
            return False
        self.reconciles += 1
        if not action.terminal and not action.deleting:
            parent = await self._parent(action)
            if parent is not None and parent.terminal:
                # It was not known here yet when its parent ended and the others were stopped.
                await self._stop_child(action, f"its parent {parent.id.action} has ended")
                return False
        if self._ahead and (ahead := self._ahead.get(action.status.state_json)):
            # As if it had been written when we began. On record, since the next server could not tell what we changed.
            now, state = self._clock.mend(moved(read_state(action), -ahead))
            decision = Draft(action, state, now).finish(again=True)
            if decision.status is not None:
                return await self._persist(action, decision)
        action = self._gathering.latest(action)
        now, state = self._clock.mend(read_state(action))
        problem = "" if action.is_condition else validation_problem(action)
        facts = TaskFacts() if problem or action.is_condition else task_facts(action.spec.task_template)
        step = next_step(action, state, facts, problem=problem, now=now, catalog=self._caching is not None)
        if state.ended is not None and not settled(action):
            await self._free(action, state.ended, now)
            state = msgspec.structs.replace(state, ended=None)
        match step:
            case Step.ABORT:
                return await self._abort(action, state, now)
            case Step.SETTLE:
                await self._settle(action)
                return False
            case Step.CONDITION:
                return await self._persist(action, self._conditions.look(action, state, now))
            case Step.REJECT:
                return await self._persist(action, decide_invalid(action, state, "InvalidSpec", problem, now))
            case Step.ADD_FINALIZER:
                patch = MetadataPatch(add_finalizers=(FINALIZER,))
                await self._write(id, self._store.patch(id, patch, resource_version=action.metadata.resource_version))
                return True
            case Step.WAIT:
                return await self._persist(action, decide_wait(action, state, facts, now=now))
        plugin = self._registry.resolve(action.spec.task_type)
        if plugin is None:
            message = (
                f"no plugin on this server handles task type {action.spec.task_type!r}; supported types: "
                f"{', '.join(self._registry.task_types)}. Use one of these and run the task again: flyte run ..."
            )
            return await self._persist(action, decide_invalid(action, state, "PluginNotFound", message, now))
        try:
            context = self._context(action, state, parse_template(action.spec.task_template), now)
        except BadOutputBase as error:
            return await self._persist(action, decide_invalid(action, state, "InvalidSpec", str(error), now))
        warnings: tuple[Reason, ...] = ()
        if self._review is not None and not (state.generation or action.status.plugin_phase):
            found = review_template(action.spec.task_template, self._review)
            if refusals := ". ".join(finding.refusal for finding in found if finding.refused):
                return await self._persist(action, decide_invalid(action, state, "InvalidSpec", refusals, now))
            warnings = tuple(Reason(finding.warning, now, warning=True) for finding in found)
        if step is Step.LOOKUP:
            assert self._caching is not None
            verdict = await self._caching.before(action, facts, context.paths.prefix)
            cache = verdict.status
            if verdict.hit is not None:
                return await self._persist(
                    action, decide_cache_hit(action, state, verdict.hit, now=now), plugin, context
                )
            if verdict.wait is not None:
                now, state = self._clock.mend(state)
                wait = msgspec.structs.replace(verdict.wait, reasons=(*warnings, *verdict.wait.reasons))
                decision = decide_transition(action, state, facts, wait, cache=cache, policy=self._policy, now=now)
                # When it has waited for too long, what was launched and not written down ends as well.
                return await self._persist(action, decision, plugin, context)
            state = msgspec.structs.replace(state, cache_checked=True)
        else:
            cache = CacheStatus(action.status.cache_status)
            if self._caching is not None:
                self._caching.hold(action)
        if self._storage is not None and needs_lookup(action, state):
            return await self._relaunch(self._storage, action, state, facts, plugin, context, cache)
        return await self._handle(action, state, facts, plugin, context, cache, warnings)

    async def _relaunch(
        self,
        storage: Storage,
        action: TaskAction,
        state: EngineState,
        facts: TaskFacts,
        plugin: Plugin,
        context: TaskExecutionContext,
        cache: CacheStatus,
    ) -> bool:
        """Find the newest checkpoint, then ask the plugin. While the storage does not answer, the action waits: to
        start without its checkpoint would overwrite it."""
        try:
            found = await self._patience.wait(newest_checkpoint(storage, context), self._running[action.id])
        except (StorageUnavailable, OutOfPatience) as error:
            log.warning("checkpoint lookup failed", run=action.id.run, action=action.id.action, error=str(error))
            # Without the error's text, which may differ each time and would add an event for each try.
            reason = f"waiting for the storage, to look for a checkpoint at {context.paths.checkpoint}"
            wait = Transition(phase=PluginPhase.WAITING_FOR_RESOURCES, reason=reason, check_after=RETRY_SECONDS)
            now, state = self._clock.mend(state)
            decision = decide_transition(action, state, facts, wait, cache=cache, policy=self._policy, now=now)
            return await self._persist(action, decision, plugin, context)
        changed = found and found != state.checkpoint
        events = (Reason(f"resuming from the checkpoint of attempt {found}", context.now),) if changed else ()
        state = msgspec.structs.replace(state, checkpoint=found)
        return await self._handle(action, state, facts, plugin, resuming_from(context, found), cache, events)

    async def _handle(
        self,
        action: TaskAction,
        state: EngineState,
        facts: TaskFacts,
        plugin: Plugin,
        context: TaskExecutionContext,
        cache: CacheStatus,
        events: tuple[Reason, ...] = (),
    ) -> bool:
        """Ask the plugin and carry out what comes of it; at once again where it asks for that and nobody else has
        changed the action. `events` are recorded with its first answer."""
        while True:
            asked = asyncio.get_running_loop().time()
            transition = await self._look(plugin, context)
            took = asyncio.get_running_loop().time() - asked
            now, state = self._clock.mend(state)
            if transition.phase is PluginPhase.RUNNING and overdue(action, state, facts, transition.phase, now):
                # What it had finished by now counts, though its process has not ended yet.
                await asyncio.wait_for(plugin.abort(context), self._kill_timeout)
                last = await self._look(plugin, context)
                if last.phase is PluginPhase.SUCCESS:
                    transition = last
                now, state = self._clock.mend(state)
            if events:
                transition, events = msgspec.structs.replace(transition, reasons=(*events, *transition.reasons)), ()
            await _protect_raw_data(context, transition)
            if transition.phase is PluginPhase.SUCCESS and self._caching is not None:
                cache, transition = await self._caching.after(action, facts, transition)
                now, state = self._clock.mend(state)
            decision = decide_transition(
                action, state, facts, transition, cache=cache, policy=self._policy, now=now, took=took
            )
            again = await self._persist(action, decision, plugin, context)
            written = self._informer.get(action.id)
            if not again or decision.finalize_attempt or written is None or not self._is_ours(written):
                return again
            action = written
            now, state = self._clock.mend(read_state(written))
            context = msgspec.structs.replace(context, action=action, state=state.plugin, now=now)

    async def _look(self, plugin: Plugin, context: TaskExecutionContext) -> Transition:
        """What the plugin says. What it raises is a failure like any other."""
        try:
            return validated(plugin.id, await self._patience.wait(plugin.handle(context), self._running[context.id]))
        except PermanentPluginError as error:
            phase, info = PluginPhase.PERMANENT_FAILURE, ErrorInfo(error.message, code=error.code, kind=ErrorKind.USER)
        except Exception as error:
            log.warning("plugin failed", run=context.id.run, action=context.id.action, exc_info=True)
            phase = PluginPhase.RETRYABLE_FAILURE
            words = f"{type(error).__name__}: {error}"
            if isinstance(error, OutOfPatience):
                words = f"plugin {plugin.id} timed out after {self._patience.seconds:g} s"
            info = ErrorInfo(words, code="PluginError", kind=ErrorKind.SYSTEM)
        return Transition(phase=phase, error=info)

    async def _persist(
        self,
        action: TaskAction,
        decision: Decision,
        plugin: Plugin | None = None,
        context: TaskExecutionContext | None = None,
    ) -> bool:
        """Carry a decision out. True asks for another pass at once."""
        id = action.id
        decision = self._gathering.take(action, decision)
        if decision.abort_attempt and plugin is not None and context is not None:
            # Its children go on: the next attempt asks for the same ones and takes what they have come to.
            await asyncio.wait_for(plugin.abort(context), self._kill_timeout)
        if decision.status is not None:
            what = "intent" if decision.again else "result" if decision.finalize_attempt else "progress"
            crash_point(what + ".before-write")
            written = await self._write(
                id,
                self._store.patch_status(
                    id,
                    decision.status,
                    resource_version=action.metadata.resource_version,
                    events=decision.events,
                    wait_reason=decision.wait_reason,
                ),
            )
            crash_point(what + ".after-write")
            if self._caching is not None and (written.terminal or written.attempt != action.attempt):
                await self._caching.release(action)
            for event in decision.events:
                if event.phase.terminal:
                    as_wanted = event.phase is ActionPhase.SUCCEEDED and action.parent_id is not None
                    (log.debug if as_wanted else log.info)(
                        "attempt ended" if not event.final else "action ended",
                        run=id.run,
                        action=id.action,
                        attempt=event.attempt,
                        phase=event.phase.name,
                        code=event.error.code if event.error else None,
                    )
            ended = decision.ended
            if ended is not None and plugin is not None and context is not None:
                await self._finalize(plugin, context)
                self._freed[id] = ended
            if written.terminal:
                if not self._is_ours(written) or (ended is not None and self._freed.get(id) != ended):
                    return True
                await self._settle(written)
                return False
        if decision.wake_at is not None:
            self._queue.add_after(id, max((decision.wake_at - self._clock()).total_seconds(), 0.0))
        # What the attempt held was freed above, or is by the next pass, which also finds it after a crash.
        return decision.again or decision.finalize_attempt

    async def _free(self, action: TaskAction, ended: EndedAttempt, now: dt.datetime) -> None:
        """Clean up after an attempt that is over. Once for each server; the plugin takes it any number of times."""
        id = action.id
        if self._freed.get(id) == ended:
            return
        plugin = self._registry.resolve(action.spec.task_type)
        if plugin is not None:
            then = action.having(status=msgspec.structs.replace(action.status, attempts=ended.attempt))
            state = EngineState(generation=ended.generation, plugin=ended.plugin)
            try:
                context = self._context(then, state, parse_template(action.spec.task_template), now)
            except ValueError as error:
                log.warning("nothing to clean up", run=id.run, action=id.action, error=str(error))
            else:
                await self._finalize(plugin, context)
        self._freed[id] = ended

    async def _end(self, plugin: Plugin, context: TaskExecutionContext, action: TaskAction) -> str:
        """End what runs for an action that goes. Raises what is in the way, until that has lasted too long: then it
        is returned, in words."""
        try:
            await asyncio.wait_for(plugin.abort(context), self._kill_timeout)
        except Exception as error:
            # By a clock that nobody sets, and counted anew by each server.
            loop = asyncio.get_running_loop()
            since = self._stuck.setdefault(action.id, loop.time())
            if loop.time() - since < self._policy.abandon_after:
                raise
            log.exception("gave up terminating an attempt", run=context.id.run, action=context.id.action)
            return f"its workload could not be terminated and may still be running: {error or type(error).__name__}"
        return ""

    async def _finalize(self, plugin: Plugin, context: TaskExecutionContext) -> None:
        """Free what an ended attempt holds. A failure leaves something behind, but the outcome stands."""
        crash_point("finalize.before")
        try:
            await plugin.finalize(context)
        except Exception:
            log.exception("clean-up failed", run=context.id.run, action=context.id.action, attempt=context.attempt)

    def _is_ours(self, written: TaskAction) -> bool:
        """Whether the newest that is known of an action is what we wrote: then all that was checked still holds."""
        newest = self._informer.get(written.id)
        version = written.metadata.resource_version
        return newest is not None and newest.metadata.resource_version == version == self._own_writes.get(written.id)

    async def _write(self, id: ActionId, write: Awaitable[TaskAction]) -> TaskAction:
        """Carry out a write of ours, whose echo in the watch is no reason to look again."""
        self._writing[id] = 0
        written: TaskAction | None = None
        try:
            written = await write
        except (Conflict, NotFound):
            raise
        except Exception:
            self._unsure.add(id)
            raise
        finally:
            told = self._writing.pop(id)
            version = written.metadata.resource_version if written is not None else "0"
            if told > int(version):
                self._queue.add(id)
        self._own_writes[id] = version
        self._informer.observe(written)
        return written

    async def _parent(self, action: TaskAction) -> TaskAction | None:
        id = action.parent_id
        if id is None:
            return None
        known = self._informer.get(id)
        if known is None and self._store.work is not EVERYTHING:
            # Settled already: the cache does not hold it any more.
            with contextlib.suppress(NotFound):
                known = await self._store.get(id)
        return known

    # -- ends --------------------------------------------------------------------------------------------------------

    async def _settle(self, action: TaskAction) -> None:
        """A finished action: stop the children that it left behind, then have it labelled for collection."""
        if not settled(action):
            await self._stop_children(action.id, f"its parent {action.id.action} has ended")
            if self._caching is not None:
                # Once more: a crash may have come between the result and its release.
                await self._caching.release(action)
            self._settling.add(action, finished_at(action) or self._clock())

    def _unsettled(self, id: ActionId, unsure: bool) -> None:
        if unsure:
            self._unsure.add(id)
            self._queue.retry(id)
        else:
            self._queue.add(id)

    async def _stop_children(self, id: ActionId, reason: str) -> None:
        for child in self._informer.children(id):
            if not child.terminal and not child.deleting:
                await self._stop_child(child, reason)

    async def _stop_child(self, child: TaskAction, reason: str) -> None:
        notes = {ANNOTATION_ABORT_REASON: reason, ANNOTATION_ABORTED_BY: "wingbeat"}
        with contextlib.suppress(NotFound):
            await self._store.delete(child.id, annotations=notes)

    async def _abort(self, action: TaskAction, state: EngineState, now: dt.datetime) -> bool:
        """Deletion asked for: end what runs, tell of it, let the object go."""
        id = action.id
        if not action.terminal:
            reason = action.metadata.annotations.get(ANNOTATION_ABORT_REASON, "") or "aborted"
            await self._stop_children(id, f"its parent {id.action} was aborted: {reason}")
        left = ""
        plugin = None if action.is_condition else self._registry.resolve(action.spec.task_type)
        if plugin is not None and FINALIZER in action.metadata.finalizers:
            context = None
            try:
                context = self._context(action, state, parse_template(action.spec.task_template), now)
            except ValueError as error:
                log.warning("nothing to clean up", run=id.run, action=id.action, error=str(error))
            if context is not None:
                if not action.terminal:
                    crash_point("abort.before-kill")
                    left = await self._end(plugin, context, action)
                    crash_point("abort.after-kill")
                await self._finalize(plugin, context)
        if self._caching is not None:
            await self._caching.release(action)
        if not action.terminal:
            await self._store.apply_events([abort_event(action, state, now, left=left)])
            crash_point("abort.after-event")
            log.info("action ended", run=id.run, action=id.action, attempt=action.attempt, phase="ABORTED")
        if FINALIZER in action.metadata.finalizers:
            await self._store.patch(
                id, MetadataPatch(remove_finalizers=(FINALIZER,)), resource_version=action.metadata.resource_version
            )
        return False


async def _protect_raw_data(context: TaskExecutionContext, transition: Transition) -> None:
    """Make a finished attempt's files read-only before its result is visible. After a system failure the attempt
    starts again in the same folder."""
    error, folder = transition.error, context.paths.raw_data.removeprefix("file://")
    finished = transition.phase is PluginPhase.SUCCESS or (error is not None and error.kind != ErrorKind.SYSTEM)
    # Most tasks store nothing, and a stat costs less than a thread.
    if finished and folder.startswith("/") and os.access(folder, os.F_OK):
        await asyncio.to_thread(set_tree_writable, Path(folder), False)
