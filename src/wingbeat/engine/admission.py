"""Decides when a plugin may start an action, in every mode. See docs/decisions/0017-limits-on-clusters.md.

An action passes, in this order: pauses, the slot of its run (`run_limits.py`), and a concurrency slot. The slots come
from a `Budget`, which has the rules for priority, fair share, limits and rates. A back end adds its capacity to that
budget. The engine alone writes the budget's pauses and its record of waits.

Only `EngineState.slot` is stored. Everything else follows from the TaskActions, so a new engine rebuilds it.
"""

from __future__ import annotations

import asyncio
import datetime as dt
from collections import Counter
from collections.abc import Callable, Collection, Iterable, Mapping

import msgspec

from wingbeat.engine.draft import Decision, Draft
from wingbeat.engine.run_limits import RunLimits
from wingbeat.engine.stalls import Stalls
from wingbeat.engine.state import NO_SLOT, EngineState, read_state
from wingbeat.execution import TaskExecutionContext
from wingbeat.execution.flyte_state import read_kubernetes_state
from wingbeat.execution.gob import BadGob
from wingbeat.plugins import BasePlugin, Transition
from wingbeat.resources import ActionId, ActionPhase, PluginPhase, Reason, RunId, TaskAction
from wingbeat.resources.taskaction import (
    ANNOTATION_AWAITS,
    ANNOTATION_DEPTH,
    ANNOTATION_QUEUE,
    ANNOTATION_RUN_LIMIT,
    ANNOTATION_USER,
)
from wingbeat.scheduling.budget import Budget, Capacity
from wingbeat.scheduling.limits import pending_reason
from wingbeat.scheduling.pauses import Pause, Pauses
from wingbeat.scheduling.slots import ENGINE_TOKEN, ConcurrencySlots, SlotRequest

_PENDING = (PluginPhase.UNDEFINED, PluginPhase.QUEUED, PluginPhase.WAITING_FOR_RESOURCES)
Tasks = Callable[[Collection[RunId] | None], list[TaskAction]]
"""Finds the live tasks of some runs, or of all."""
HEAD_START = 5.0
"""The most seconds that queued actions wait, after a resume or a restart, for more urgent ones to be queued."""


class Backend(msgspec.Struct, frozen=True, kw_only=True):
    """What a back end adds to admission."""

    slots: ConcurrencySlots | None = None
    """Those of a machine's budget, in which launches also wait for resources."""
    capacity: Capacity = Capacity()
    """For the engine's own budget, if there is no machine."""
    record_slots: bool = False
    """Persist a slot before the plugin's first call. For plugins whose first state may be written long after."""
    has_launch: Callable[[TaskAction, int], bool] = lambda action, generation: False
    """Whether a launch is known to exist, although a crash may have kept it out of the action's state."""


class Admission:
    """Keeps the budget in step with the TaskActions, and answers the reconciler's "may this action go on?".

    `on_watch_event` must be a handler of the engine's watch cache, in which `find` looks. An action that
    `is_held_back` is not reconciled yet.
    """

    def __init__(
        self,
        backend: Backend,
        run_limits: Mapping[str, int],
        find: Callable[[ActionId], TaskAction | None],
        requeue: Callable[[ActionId], None],
        is_held_back: Callable[[ActionId], bool] = lambda id: False,
    ) -> None:
        self._backend, self._is_held_back = backend, is_held_back
        self.pauses, self._given = Pauses(), set[Pause]()
        self._slots = slots = backend.slots or ConcurrencySlots.of(Budget(backend.capacity), requeue)
        self._budget, self.waits = slots.budget, slots.budget.waits
        self._runs = RunLimits(run_limits, requeue, self._budget.settings.queues)
        self._stalls = Stalls(slots, find, self._is_inactive, requeue)
        self._deferred: dict[ActionId, tuple[str, Decision]] = {}
        self._expected: dict[ActionId, int] = {}
        """The priorities of the actions that have a head start, until they are reconciled."""
        self._priorities: Counter[int] = Counter()
        self._head_start: asyncio.TimerHandle | None = None

    def start(self, actions: Iterable[TaskAction] = ()) -> None:
        """Call it after `adopt` for every live action, and before any is reconciled."""
        self._budget.start()
        self._expect(actions)
        self._publish()
        self._runs.start()
        self._stalls.check()

    def stop(self) -> None:
        self._stalls.stop()
        self._end_head_start()

    def adopt(self, action: TaskAction, plugin: BasePlugin, context: Callable[[], TaskExecutionContext | None]) -> bool:
        """Count an action that an earlier engine has admitted, even above a limit. Returns whether it is one."""
        if admitted := self._has_slot(action, state := read_state(action)):
            self.acquire(action, state, plugin, None if plugin.uses_machine else context())
        return admitted

    def reconciled(self, id: ActionId) -> None:
        if (priority := self._expected.pop(id, None)) is not None:
            self._priorities[priority] -= 1
            if not self._priorities[priority]:
                del self._priorities[priority]
                self._publish()
        self._stalls.check_soon()

    # -- pauses and run slots ----------------------------------------------------------------------------------------

    def set_pauses(self, pauses: Iterable[Pause], tasks: Tasks) -> list[ActionId]:
        """Returns the tasks that the change affects, most urgent first. The caller reconciles them."""
        given = set(pauses)
        if not (changed := given ^ self._given):
            return []
        self._given, self.pauses = given, Pauses(given)
        runs = dict.fromkeys(sorted((each.run for each in changed if each.run), key=str))
        queues = {each.queue for each in changed if not each.run}
        affected = tasks(None if queues else runs)
        if queues and "" not in queues:
            affected = [each for each in affected if self._queue_name(each) in queues or each.id.run_id in runs]
        affected.sort(key=lambda action: -self._priority(action))
        self._expect(affected)
        self._publish()
        return [each.id for each in affected]

    def _expect(self, actions: Iterable[TaskAction]) -> None:
        """An action that a pause or a restart has kept out of the budget must not be passed by less urgent ones."""
        lowest = min([0, *(each.priority for each in self._budget.settings.queues.values())])
        for action in actions if any(each.priority for each in self._budget.settings.queues.values()) else ():
            id, priority = action.id, self._priority(action)
            pending = PluginPhase.of_wire_name(action.status.plugin_phase) in _PENDING
            if priority > lowest and pending and not (id in self._expected or self._is_held_back(id)):
                self._expected[id] = priority
                self._priorities[priority] += 1
        if self._expected and self._head_start is None:
            self._head_start = asyncio.get_running_loop().call_later(HEAD_START, self._expire_head_start)

    def _expire_head_start(self) -> None:
        self._end_head_start()
        self._publish()

    def _end_head_start(self) -> None:
        if self._head_start is not None:
            self._head_start.cancel()
        self._head_start, self._expected, self._priorities = None, {}, Counter()

    def _publish(self) -> None:
        if not self._expected:
            self._end_head_start()
        self._runs.budget.set_pauses(self.pauses)
        self._budget.set_pauses(self.pauses, max(self._priorities, default=None))

    def _priority(self, action: TaskAction) -> int:
        return self._budget.priority(action.metadata.annotations.get(ANNOTATION_QUEUE, ""))

    def _queue_name(self, action: TaskAction) -> str:
        return self._budget.queue_name(action.metadata.annotations.get(ANNOTATION_QUEUE, ""))

    def _scope(self, action: TaskAction) -> tuple[str, str]:
        return str(action.id.run_id), self._queue_name(action)

    def pause_reason(self, action: TaskAction) -> str:
        return self.pauses.wait_reason(*self._scope(action))

    def paused_since(self, action: TaskAction) -> dt.datetime | None:
        return min((each.since for each in self.pauses.covering(*self._scope(action))), default=None)

    def hold_reason(self, action: TaskAction, state: EngineState) -> str:
        """Why a pause or a run limit holds the action back; empty if neither does."""
        if (reason := self.pause_reason(action)) and not self._has_begun(action, state):
            self._slots.put_back(action.id)
            return reason
        return self._runs.wait_reason(action.id)

    def is_stalled(self, action: TaskAction) -> bool:
        """Whether it has not started, and waits for something other than resources or a concurrency slot."""
        phase = PluginPhase.of_wire_name(action.status.plugin_phase)
        held = phase in _PENDING and (self.pause_reason(action) or self._runs.wait_reason(action.id))
        return bool(held) or phase is PluginPhase.WAITING_FOR_CACHE

    def _is_inactive(self, action: TaskAction) -> bool:
        return self._is_held_back(action.id) or self.is_stalled(action) or read_state(action).suspended is not None

    # -- concurrency slots -------------------------------------------------------------------------------------------

    def acquire(
        self, action: TaskAction, state: EngineState, plugin: BasePlugin, context: TaskExecutionContext | None = None
    ) -> str:
        """Queue for the slot of the action's current launch. Returns why it must wait; empty once it may go on."""
        if plugin.uses_machine or (self._stalls.is_withheld(action.id) and self._has_slot(action, state)):
            return ""  # Its launch claims the slot together with its resources, or has ended.
        request = _request(action, _token(action, state))
        if context is not None:
            phase = PluginPhase.of_wire_name(action.status.plugin_phase)
            scheduled = phase not in _PENDING and state.plugin is not None
            capacities = () if scheduled else plugin.capacities(context)
            lasting = plugin.lasting_capacities(context)
            request = msgspec.structs.replace(request, capacities=capacities, lasting=lasting)
        return (
            self._slots.acquire(request, held=self._has_slot(action, state)) if self._slots.is_limited(request) else ""
        )

    def is_limited(self, action: TaskAction) -> bool:
        """Whether a limit of its run or queue applies."""
        queue = action.metadata.annotations.get(ANNOTATION_QUEUE, "")
        return self._budget.limits(queue, _number(action, ANNOTATION_RUN_LIMIT))

    def is_routine(self, action: TaskAction, reason: str) -> bool:
        """Whether it waits only behind the pending pods of its task, as most of a fan-out does."""
        return reason == pending_reason(self._budget.settings.pending) and not self.is_limited(action)

    def must_record(self, action: TaskAction, state: EngineState) -> bool:
        """Whether the slot that was just granted has to be persisted before the plugin is called, which may launch at
        once. Any plugin may if it already has a state, as after a withdrawal for a pause."""
        may_launch = self._backend.record_slots or state.plugin is not None
        return may_launch and self.is_limited(action) and not self._has_slot(action, state)

    def observe(self, id: ActionId, plugin: BasePlugin, transition: Transition, paused: str) -> bool:
        """Take in a plugin's report. Returns whether the action gave up its slot: to wait for the pause `paused`, or
        because the plugin has put it back."""
        if transition.phase not in _PENDING:
            self._slots.scheduled(id)
        elif paused and transition.reason == paused and not (plugin.uses_machine or self._slots.has_launches(id)):
            self._slots.put_back(id)
            return True
        return self._slots.is_queued(id)

    def take_warnings(self, id: ActionId, now: dt.datetime) -> tuple[Reason, ...]:
        return (Reason(warning, now, warning=True),) if (warning := self._stalls.take_warning(id)) else ()

    def withhold(self, action: TaskAction, decision: Decision, now: dt.datetime) -> Decision:
        """`decision`, unless it ends the action while a task that waits for it has yet to get its slot back. The
        caller has performed its abort."""
        if not any(each.final and each.phase.terminal for each in decision.events):
            self._stalls.forget(action.id)
            return decision
        known = self._stalls.is_withheld(action.id)
        if not (reason := self._stalls.withhold(action.id)):
            return decision
        if decision.abort_attempt:  # The next reconcile would find a killed attempt, and not why it was killed.
            self._deferred[action.id] = action.status.state_json, decision
            return Decision()
        draft, reason = Draft(action, read_state(action), now), f"finished; the task that awaits it is {reason}"
        if not known:
            draft.event(draft.state.phase or ActionPhase.QUEUED, reasons=(Reason(reason, now),))
        return draft.finish(wait_reason=reason)

    def deferred(self, action: TaskAction) -> Decision | None:
        """The withheld decision that has aborted its attempt, if the state is still the one that it was made from."""
        state_json, decision = self._deferred.get(action.id, ("", None))
        return decision if state_json == action.status.state_json else None

    def withholds_abort(self, id: ActionId) -> bool:
        """The same as `withhold`, for an action that is being deleted."""
        return bool(self._stalls.withhold(id))

    def admit(self) -> None:
        self._slots.admit()

    def release(self, id: ActionId) -> None:
        self._slots.forget(id)

    def _has_slot(self, action: TaskAction, state: EngineState) -> bool:
        return state.slot == state.generation or self._has_begun(action, state)

    def _has_begun(self, action: TaskAction, state: EngineState) -> bool:
        """Whether work may exist for the current launch. Flyte's executor may have begun it, which knows no limits."""
        if state.plugin is not None and state.slot != NO_SLOT:
            return True
        try:
            by_flyte = state.plugin is None and read_kubernetes_state(action.status.plugin_state).started
        except BadGob:
            return True
        return by_flyte or self._backend.has_launch(action, state.generation)

    # -- waiting parents ---------------------------------------------------------------------------------------------

    def on_watch_event(self, old: TaskAction | None, new: TaskAction | None) -> None:
        self._runs.on_watch_event(old, new)
        action = new or old
        assert action is not None
        id, live = action.id, new is not None and not new.terminal
        self._slots.set_description(id, None if new is None else _request(new))
        if (token := self._slots.token_of(id)) and token.startswith(ENGINE_TOKEN):
            if not live or token != _token(action, read_state(action)):  # It is in backoff, or suspended.
                self.release(id)
        elif token and not live:
            self.release(id)
        if live:
            self.waits.begin(id, action.parent_id)
            names = (each.split("/") for each in action.metadata.annotations.get(ANNOTATION_AWAITS, "").split())
            self.waits.declare(id, ANNOTATION_AWAITS, (ActionId(id.org, *parts) for parts in names if len(parts) == 4))
        else:
            self.waits.end(id)
            self._stalls.end(id)
            self._deferred.pop(id, None)
        self._stalls.check_soon()

    def suspended(self, id: ActionId, state: EngineState) -> None:
        """A suspended task has no watch, so its state names the runs that it waits for."""
        runs = state.suspended.runs if state.suspended is not None else ()
        self.waits.declare(id, "suspension", (ActionId(id.org, *parts) for parts in runs))
        if runs:
            self.admit()  # An ancestor may now lend its GPUs to those runs.


def _number(action: TaskAction, annotation: str) -> int:
    text = action.metadata.annotations.get(annotation, "")
    return int(text) if text.isdecimal() else 0


def _token(action: TaskAction, state: EngineState) -> str:
    return f"{ENGINE_TOKEN}{action.id}/{action.metadata.uid}/{state.generation}"


def _request(action: TaskAction, token: str = "") -> SlotRequest:
    notes = action.metadata.annotations
    return SlotRequest(
        token=token,
        action=action.id,
        depth=_number(action, ANNOTATION_DEPTH),
        queue=notes.get(ANNOTATION_QUEUE, ""),
        run_limit=_number(action, ANNOTATION_RUN_LIMIT),
        user=notes.get(ANNOTATION_USER, ""),
        running=action.status.plugin_phase == PluginPhase.RUNNING.wire_name,
    )
