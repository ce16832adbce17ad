"""The TaskAction reconciler. `Controller._advance` has its six steps; the rules behind them are pure, in `decide.py`.

It is level-based: the queue says which action to reconcile, never what happened. Actions are queued by the store's
watch (`tracking.py`), by plugins, and at the times that decisions name.
"""

from __future__ import annotations

import asyncio
import contextlib
import datetime as dt
import time
from collections.abc import Callable, Iterable, Mapping
from functools import partial
from typing import Any

import msgspec
import structlog

from wingbeat.concurrency.pacing import paced
from wingbeat.concurrency.supervisor import cancel, supervise
from wingbeat.engine import checkpoints
from wingbeat.engine.admission import Admission, Backend
from wingbeat.engine.caching import Caching, Catalog, CatalogAnswer, can_give_up_reservation, decide_give_up_reservation
from wingbeat.engine.cleanup import Cleanup
from wingbeat.engine.clock import JUMP, Clock, moved
from wingbeat.engine.conditions import Announce, Conditions
from wingbeat.engine.decide import (
    Policy,
    decide_cache_hit,
    decide_invalid,
    decide_suspended,
    decide_transition,
    decide_wait,
)
from wingbeat.engine.draft import Decision, Draft
from wingbeat.engine.facts import TaskFacts, task_facts, validation_problem
from wingbeat.engine.masking import RunSecrets
from wingbeat.engine.publishing import Publish, published
from wingbeat.engine.queueing import ReconcileQueue
from wingbeat.engine.recovered import decide_recovered
from wingbeat.engine.state import NO_SLOT, EngineState, read_state, written_at
from wingbeat.engine.steps import Step, next_step
from wingbeat.engine.suspension import Suspensions, is_suspended
from wingbeat.engine.timeouts import overdue, with_pause
from wingbeat.engine.tracking import Tracker
from wingbeat.engine.workloads import ContextBuilder, Mask, Workload, Workloads
from wingbeat.execution import AttemptPaths, BadOutputBase
from wingbeat.execution.fields import Mode, review_template
from wingbeat.plugins import PluginRegistry, Transition
from wingbeat.resources import ActionId, CacheStatus, PluginPhase, Reason, TaskAction, unknown_fields
from wingbeat.resources.taskaction import FINALIZER
from wingbeat.scheduling.pauses import Pause
from wingbeat.storage import Storage, StorageUnavailable
from wingbeat.stores import Conflict, MetadataPatch, NotFound, Store
from wingbeat.stores.cache import Informer

log = structlog.get_logger("wingbeat.engine")

Trace = Callable[[TaskAction], contextlib.AbstractContextManager[None]]
"""Entered for the duration of one reconcile."""
OnSuccess = Callable[[str, Any], None]
"""Gets the URI of the outputs and the interface of each attempt that succeeds without being cached. Must not block."""


class _Reconcile(msgspec.Struct):
    """What one reconcile has found out so far."""

    action: TaskAction
    state: EngineState
    facts: TaskFacts
    now: dt.datetime
    cache: CacheStatus
    events: tuple[Reason, ...] = ()
    """To be recorded with the next transition."""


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
        run_limits: Mapping[str, int] | None = None,
        backend: Backend | None = None,
        on_success: OnSuccess | None = None,
        mask: Mask | None = None,
        publish: Publish | None = None,
        run_secrets: RunSecrets | None = None,
    ) -> None:
        """A plugin has `plugin_timeout` seconds for `handle`, and `kill_timeout` for `abort`. Checkpoints are looked up
        in `storage`; without it, a retry gets the path of the previous attempt's. `review` is for actions from a
        control plane that does not check their fields against Wingbeat's rules. `run_limits` are by queue."""
        self._store, self._storage, self._review, self._trace = store, storage, review, trace
        self._policy, self._on_success = policy or Policy(), on_success
        self._publish = publish
        self._clock = clock = clock or Clock(steady=time.monotonic)
        self._queue = queue = ReconcileQueue(self._reconcile_until_done)
        self._tracker = Tracker(store, registry, queue)
        self._workloads = Workloads(registry, context, plugin_timeout, kill_timeout, mask, storage, run_secrets)
        self._conditions = Conditions(announce, queue.add)
        self._admission = Admission(
            backend or Backend(), run_limits or {}, self.informer.get, queue.add, self._tracker.is_held_back
        )
        self.waits = self._admission.waits
        self.suspensions = Suspensions(self.informer.get, queue.add, clock)
        self._caching = (
            Caching(catalog, requeue=queue.add, find=self.informer.get, clock=clock) if catalog is not None else None
        )
        self._cleanup = Cleanup(store, self._tracker, self._workloads, self._caching, self._policy.abandon_after)
        self._dispatcher: list[asyncio.Task[None]] = []
        self._background: list[asyncio.Task[None]] = []
        self.reconciles = 0

    async def _advance(self, r: _Reconcile, step: Step, problem: str) -> bool:
        """Reconcile a live action. Returns whether to reconcile it again at once."""
        # 1. Validate the spec, unless it already has the result.
        if step is Step.RECOVERED:
            return await self._apply(r.action, decide_recovered(r.action, r.state, now=r.now))
        if step is Step.REJECT:
            return await self._apply(r.action, _reject(r, "InvalidSpec", problem))

        # 2. Add the finalizer. Conditions, and attempts that are suspended or in backoff, need nothing further.
        if step is Step.ADD_FINALIZER:
            return await self._add_finalizer(r.action)
        if step is Step.CONDITION:
            return await self._apply(r.action, self._conditions.reconcile(r.action, r.state, r.now))
        if r.state.replay is not None and self._caching is not None:
            self._caching.hold(r.action)  # Its relaunch may be held back before step 4 reaches the cache.
        self._admission.suspended(r.action.id, r.state)
        if step is Step.SUSPENDED:
            progress = self.suspensions.progress(r.action.id, r.state)
            return await self._apply(r.action, decide_suspended(r.action, r.state, r.facts, progress, now=r.now))
        self.suspensions.forget(r.action.id)
        if step is Step.WAIT:
            return await self._apply(r.action, decide_wait(r.action, r.state, r.facts, now=r.now))

        # 3. Resolve the plugin and build its task execution context.
        workload = self._build_workload(r)
        if isinstance(workload, Decision):
            return await self._apply(r.action, workload)
        if decision := self._admission.deferred(r.action):
            return await self._apply(r.action, decision, workload)

        # 4. Wait out a pause or a run limit. Look up the cache, and before a relaunch the newest checkpoint.
        if decision := self._hold(r):
            return await self._apply(r.action, await self._give_up_reservation(r) or decision, workload)
        if decision := await self._check_cache(r, workload, step) or await self._find_checkpoint(r, workload):
            return await self._apply(r.action, decision, workload)

        while True:
            # 5. Admit the action, and call the plugin.
            decision = self._admit(r, workload) or await self._call_plugin(r, workload)

            # 6. Write the status and its events. A plugin that asks for it is called again at once.
            again = await self._apply(r.action, decision, workload)
            if not again or decision.finalize_attempt or not self._continue_from_own_write(r, workload):
                return again

    async def _reconcile(self, id: ActionId) -> bool:
        """Load an action, and clean up after it or advance it. Returns whether to reconcile it again at once."""
        if (action := await self._tracker.get(id)) is None:
            return False
        self.reconciles += 1
        if await self._cleanup.abort_orphan(action):
            return False
        if correction := self._correct_clock(action):
            return await self._apply(action, correction)
        action = self._tracker.with_pending_status(action)
        now, state = self._clock.mend(read_state(action))
        problem = "" if action.is_condition else validation_problem(action)
        facts = TaskFacts() if problem or action.is_condition else task_facts(action.spec.task_template)
        step = next_step(action, state, facts, problem=problem, now=now, catalog=self._caching is not None)
        if state.ended is not None:
            state = await self._cleanup.finalize_ended_attempt(action, state, now)
        if step is Step.ABORT:
            await self._cleanup.delete(action, state, now, self._admission.withholds_abort)
            self._admission.release(id)  # Another finalizer may keep the action in the store.
        elif step is Step.FINALIZE:
            await self._cleanup.complete(action, self._clock())
        else:
            r = _Reconcile(action, state, facts, now, CacheStatus(action.status.cache_status))
            return await self._advance(r, step, problem)
        return False

    async def _reconcile_until_done(self, id: ActionId) -> None:
        again = True
        while again:
            try:
                if self._trace is not None and (action := self.informer.get(id)) is not None:
                    with self._trace(action):
                        again = await self._reconcile(id)
                else:
                    again = await self._reconcile(id)
            except NotFound:
                break
            except Conflict:
                await self._tracker.refresh(id)
        self._admission.reconciled(id)

    # -- the steps ---------------------------------------------------------------------------------------------------

    async def _add_finalizer(self, action: TaskAction) -> bool:
        patch, version = MetadataPatch(add_finalizers=(FINALIZER,)), action.metadata.resource_version
        await self._tracker.write(action.id, self._store.patch(action.id, patch, resource_version=version))
        return True

    def _build_workload(self, r: _Reconcile) -> Workload | Decision:
        """A decision if the action can never run."""
        spec = r.action.spec
        try:
            workload = self._workloads.of(r.action, r.state, r.now)
        except BadOutputBase as error:
            return _reject(r, "InvalidSpec", str(error))
        if workload is None:
            message = (
                f"no plugin on this server handles task type {spec.task_type!r}; supported types: "
                f"{', '.join(self._workloads.registry.task_types)}. Use one of these and run the task again"
            )
            return _reject(r, "PluginNotFound", message)
        if r.state.generation or r.action.status.plugin_phase:
            return workload
        if self._review is not None:
            findings = review_template(spec.task_template, self._review)
            if refusals := ". ".join(each.refusal for each in findings if each.refused):
                return _reject(r, "InvalidSpec", refusals)
            r.events = tuple(Reason(each.warning, r.now, warning=True) for each in findings)
        if refusal := unknown_fields.refusal_for(r.action, self._policy.ignore_spec_fields):
            return _reject(r, "InvalidSpec", refusal)
        return workload

    async def _check_cache(self, r: _Reconcile, workload: Workload, step: Step) -> Decision | None:
        """A decision on a hit, or while another action holds the reservation."""
        if self._caching is None:
            return None
        if step is not Step.LOOKUP:
            self._caching.hold(r.action)
            return None
        verdict = await self._caching.before(r.action, r.facts, workload.context.paths.prefix)
        r.cache = verdict.status
        if verdict.hit is not None:
            return await self._take_hit(r, verdict.hit)
        if verdict.wait is not None:
            self._admission.release(r.action.id)  # It may have been queued before a pause, and the owner may need it.
            return self._decide(r, verdict.wait)
        r.events += verdict.events
        r.state = msgspec.structs.replace(r.state, cache_checked=True)
        return None

    async def _take_hit(self, r: _Reconcile, hit: CatalogAnswer) -> Decision:
        """A success, unless the artifacts among the cached outputs are refused."""
        if self._publish is None or not r.facts.produces_artifacts:
            return decide_cache_hit(r.action, r.state, hit, now=r.now)
        success = Transition(phase=PluginPhase.SUCCESS, output_uri=hit.output_uri)
        outcome = await published(self._publish, r.action, success, cached=True)
        if outcome.phase is not PluginPhase.SUCCESS:
            # As after any hit, a server that crashed may have left a launch.
            return msgspec.structs.replace(self._decide(r, outcome), abort_attempt=True)
        return decide_cache_hit(r.action, r.state, hit, now=r.now)

    async def _find_checkpoint(self, r: _Reconcile, workload: Workload) -> Decision | None:
        """A decision if the storage does not tell: starting without the checkpoint would overwrite it."""
        if (storage := self._storage) is None or not checkpoints.needs_lookup(r.action, r.state):
            return None

        async def refresh_paths() -> AttemptPaths:
            found = await self._workloads.find_checkpoint(workload, storage)
            if found and found != r.state.checkpoint:
                r.events += (Reason(f"resuming from the checkpoint of attempt {found}", r.now),)
            r.state = msgspec.structs.replace(r.state, checkpoint=found)
            return workload.context.paths

        workload.context = msgspec.structs.replace(workload.context, refresh_paths=refresh_paths)
        try:
            if r.state.plugin is None:
                await refresh_paths()
        except StorageUnavailable as error:
            log.warning("checkpoint lookup failed", run=r.action.id.run, action=r.action.id.action, error=str(error))
            return self._decide(r, checkpoints.after_failed_lookup(workload.context, error))
        return None

    def _hold(self, r: _Reconcile) -> Decision | None:
        if not (reason := self._admission.hold_reason(r.action, r.state)):
            return None
        if r.state.slot is not None:
            r.state = msgspec.structs.replace(r.state, slot=NO_SLOT)
        return self._decide(r, Transition(phase=PluginPhase.WAITING_FOR_RESOURCES, reason=reason))

    async def _give_up_reservation(self, r: _Reconcile) -> Decision | None:
        """For an action that is held, so that others with its cache key need not wait. A decision comes first if its
        state still counts on the reservation."""
        if self._caching is not None and can_give_up_reservation(r.action, r.state):
            if r.state.cache_checked:
                return decide_give_up_reservation(r.action, r.state, now=r.now)
            await self._caching.release(r.action)
        return None

    def _admit(self, r: _Reconcile, workload: Workload) -> Decision | None:
        """A decision to wait, or to persist the slot; None if the plugin may be called."""
        if decision := self._hold(r):  # A pause may have begun during the last await.
            return decision
        action, state, admission = r.action, r.state, self._admission
        if reason := admission.acquire(action, state, workload.plugin, workload.context):
            is_new_child = action.parent_id and not action.status.plugin_phase
            if is_new_child and not r.facts.limited and admission.is_routine(action, reason):
                return Decision()  # It stays queued behind pending pods, so that a fan-out costs no further writes.
            r.state = msgspec.structs.replace(state, slot=NO_SLOT)
            return self._decide(r, Transition(phase=PluginPhase.WAITING_FOR_RESOURCES, reason=reason))
        if state.slot != state.generation and (state.slot is not None or state.plugin is None):
            r.state = msgspec.structs.replace(state, slot=state.generation)
            if admission.must_record(action, state):
                # A wait goes on without an event, because each probe of a full quota passes here.
                phase = PluginPhase.WAITING_FOR_RESOURCES if state.reason else PluginPhase.QUEUED
                return self._decide(r, Transition(phase=phase, reason=state.reason, again=True))
        return None

    async def _call_plugin(self, r: _Reconcile, workload: Workload) -> Decision:
        loop = asyncio.get_running_loop()
        began = loop.time()
        workload.context.paused = paused = self._admission.pause_reason(r.action)
        if r.facts.limited and not r.state.plugin:
            self._read_clock(r)
            if expired := overdue(r.action, r.state, r.facts, PluginPhase.QUEUED, r.now):
                # The plugin starts nothing, but still reports a launch that a crash left unrecorded.
                workload.context.paused = expired.message
        transition = await self._workloads.handle(workload)
        took = loop.time() - began
        if self._admission.observe(r.action.id, workload.plugin, transition, paused):
            r.state = msgspec.structs.replace(r.state, slot=NO_SLOT)
        if paused and transition.reason == paused and (decision := await self._give_up_reservation(r)):
            return decision
        if transition.phase is PluginPhase.RUNNING and r.facts.limited and not r.state.timed_out:
            self._read_clock(r)
            if overdue(r.action, r.state, r.facts, transition.phase, r.now):
                intent = Draft(r.action, msgspec.structs.replace(r.state, timed_out=True), r.now).finish(again=True)
                if not (await self._apply(r.action, intent) and self._continue_from_own_write(r, workload)):
                    return Decision(again=True)
        if r.state.timed_out:
            transition = await self._workloads.time_out(workload, transition)
        r.events += self._admission.take_warnings(r.action.id, r.now)
        if transition.phase is PluginPhase.RUNNING and r.facts.limited and not r.state.timed_out:
            return self._decide_at_last_reading(r, transition, took)  # A later one could skip `time_out`.
        await workload.protect_raw_data(transition)
        if transition.phase is PluginPhase.SUCCESS and r.facts.produces_artifacts and self._publish is not None:
            transition = await published(self._publish, r.action, transition)
        if transition.phase is PluginPhase.SUCCESS and self._caching is not None:
            r.cache, transition = await self._caching.after(r.action, r.facts, transition)
        if transition.phase is PluginPhase.SUCCESS and self._on_success and r.cache is not CacheStatus.POPULATED:
            self._on_success(f"{transition.output_uri}/outputs.pb", workload.context.template.interface)
        return self._decide(r, transition, took)

    def _decide(self, r: _Reconcile, transition: Transition, took: float = 0.0) -> Decision:
        self._read_clock(r)
        return self._decide_at_last_reading(r, transition, took)

    def _decide_at_last_reading(self, r: _Reconcile, transition: Transition, took: float) -> Decision:
        if r.events:
            transition, r.events = msgspec.structs.replace(transition, reasons=(*r.events, *transition.reasons)), ()
        return decide_transition(
            r.action, r.state, r.facts, transition, cache=r.cache, policy=self._policy, now=r.now, took=took
        )

    async def _apply(self, action: TaskAction, decision: Decision, workload: Workload | None = None) -> bool:
        """Abort, write the status, finalize and requeue, as `decision` says. Returns whether to reconcile at once."""
        id = action.id
        if decision.abort_attempt and workload is not None:
            await self._workloads.abort(workload)  # Its children keep running: the next attempt picks them up.
        decision = self._tracker.coalesce(action, self._admission.withhold(action, decision, self._clock()))
        if decision.status is not None:
            written, ended = await self._tracker.write_status(action, decision), decision.ended
            if written.terminal or written.attempt != action.attempt:
                await self._cleanup.release_cache_key(action)
            if ended is not None and workload is not None:
                await workload.finalize()
                self._tracker.tracked[id].finalized = ended
            if written.terminal:
                if not self._tracker.is_own(written) or (ended and self._tracker.tracked[id].finalized != ended):
                    return True
                await self._cleanup.complete(written, self._clock())
                return False
        if decision.wake_at is not None:
            self._queue.add_after(id, (decision.wake_at - self._clock()).total_seconds())
        # Without a workload, the next reconcile finalizes the attempt, as it does after a crash.
        return decision.again or decision.finalize_attempt

    def _continue_from_own_write(self, r: _Reconcile, workload: Workload) -> bool:
        """False if someone else has changed the action, so that steps 1 to 4 must be repeated."""
        written = self.informer.get(r.action.id)
        if written is None or not self._tracker.is_own(written):
            return False
        r.action, r.state = written, read_state(written)
        self._read_clock(r)
        workload.context = msgspec.structs.replace(workload.context, action=written, state=r.state.plugin, now=r.now)
        return True

    def _read_clock(self, r: _Reconcile) -> None:
        """After each wait, because the system clock may have jumped and moved the state's timestamps."""
        r.now, r.state = self._clock.mend(r.state)
        if r.facts.queued_timeout:
            r.state = with_pause(r.state, self._admission.paused_since(r.action), r.now)

    def _correct_clock(self, action: TaskAction) -> Decision | None:
        """Move a state from the future to our start. That is written, because the next process could not redo it."""
        ahead = (tracked := self._tracker.tracked.get(action.id)) and tracked.ahead
        if not ahead or ahead[0] != action.status.state_json:
            return None
        now, state = self._clock.mend(moved(read_state(action), -ahead[1]))
        decision = Draft(action, state, now).finish(again=True)
        return decision if decision.status is not None else None

    # -- starting and stopping ---------------------------------------------------------------------------------------

    async def start(self) -> None:
        """Returns when every existing action has been queued once."""
        self.informer.add_handler(self._conditions.changed)
        self.informer.add_handler(self._admission.on_watch_event)
        self.informer.add_handler(self.suspensions.on_watch_event)
        failed: list[Exception] = []
        watch = supervise("TaskAction watch", lambda: self._watch(failed))
        self._background.append(watch)
        synced = asyncio.create_task(self.informer.synced.wait())
        await asyncio.wait({synced, watch}, return_when=asyncio.FIRST_COMPLETED)
        if not self.informer.synced.is_set():
            synced.cancel()
            await watch
            raise failed[0]
        await self._resume()
        self._admission.start(self.live_actions())
        self._dispatcher.append(supervise("reconciler", self._queue.run))
        if self._caching is not None:
            self._background.append(supervise("cache reservations", self._caching.run))

    async def _watch(self, failed: list[Exception]) -> None:
        """An error before the first sync goes to `failed`, for `start` to raise. Later ones restart the watch."""
        for action in self.live_actions():  # A crash may have dropped an event on its way to the queue.
            self._queue.add(action.id)
        try:
            await self.informer.run()
        except Exception as error:
            if self.informer.synced.is_set():
                raise
            failed.append(error)

    async def _resume(self) -> None:
        """Show plugins all running work before anything new starts, and detect a clock that was set back."""
        now, behind = self._clock(), 0.0
        async for listed in paced(self.informer.items()):
            if (action := self.informer.get(listed.id)) is None or action.terminal:
                continue
            if (ahead := ((written_at(action) or now) - now).total_seconds()) >= JUMP:
                self._tracker.tracked[action.id].ahead = action.status.state_json, ahead
                behind = max(behind, ahead)
            plugin = self._workloads.plugin_of(action, read_state(action))
            if plugin and self._admission.adopt(action, plugin, partial(self._workloads.context_of, action, now)):
                self._tracker.let_through(action.id)  # Those ahead of it may be waiting for its slot.
            self._workloads.resume(action, now)
        if behind:
            log.warning("the system clock was set back; timeouts were adjusted", seconds=round(behind, 1))

    async def stop(self) -> None:
        """Finish the reconciles in progress and start no more. The next start finds what is left."""
        await cancel(*self._dispatcher)
        await self._queue.drain()
        self._admission.stop()
        await self._conditions.stop()
        await self._tracker.close()
        await cancel(*self._background)

    def requeue(self, id: ActionId) -> None:
        """Requeue an action."""
        self._queue.add(id)

    def set_pauses(self, pauses: Iterable[Pause]) -> None:
        """Replace the set of pauses. It may be called at any time, also before `start`."""
        for id in self._admission.set_pauses(pauses, self._tracker.tasks):
            self._queue.add(id)

    def live_actions(self) -> list[TaskAction]:
        """The cached actions that are not terminal."""
        return [action for action in self.informer.items() if not action.terminal]

    def active_actions(self) -> list[TaskAction]:
        """The live actions that run or will start by themselves, and their conditions."""
        live = [self._tracker.with_pending_status(action) for action in self.live_actions()]
        idle = {action.id for action in live if is_suspended(action) or self._admission.is_stalled(action)}
        return [action for action in live if (action.parent_id if action.is_condition else action.id) not in idle]

    @property
    def queue_depth(self) -> int:
        return len(self._queue)

    @property
    def informer(self) -> Informer:
        return self._tracker.informer


def _reject(r: _Reconcile, code: str, message: str) -> Decision:
    return decide_invalid(r.action, r.state, code, message, r.now)
