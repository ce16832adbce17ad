"""Decides when a plugin may start an action, in every mode. See docs/decisions/0017-limits-on-clusters.md.

An action passes, in this order: pauses, the slot of its run (`run_limits.py`), and a concurrency slot. The slots come
from a `Budget`, which has the rules for priority, fair share and limits. A back end adds its capacity to that budget.

Only `EngineState.slot` is stored. Everything else follows from the TaskActions, so a new engine rebuilds it.
"""

from __future__ import annotations

import datetime as dt
from collections.abc import Callable, Collection, Hashable, Iterable, Mapping

import msgspec

from wingbeat.engine.run_limits import RunLimits
from wingbeat.engine.state import NO_SLOT, EngineState, read_state
from wingbeat.execution.flyte_state import read_kubernetes_state
from wingbeat.execution.gob import BadGob
from wingbeat.plugins import Plugin, Transition
from wingbeat.resources import ActionId, PluginPhase, TaskAction
from wingbeat.resources.taskaction import (
    ANNOTATION_AWAITS,
    ANNOTATION_DEPTH,
    ANNOTATION_QUEUE,
    ANNOTATION_RUN_LIMIT,
    ANNOTATION_USER,
)
from wingbeat.scheduling.budget import Budget, Capacity, Claim
from wingbeat.scheduling.pauses import Pause, Pauses
from wingbeat.scheduling.slots import ENGINE_TOKEN, ConcurrencySlots, SlotRequest

_PENDING = (PluginPhase.UNDEFINED, PluginPhase.QUEUED, PluginPhase.WAITING_FOR_RESOURCES)


class Backend(msgspec.Struct, frozen=True, kw_only=True):
    """What a back end adds to admission."""

    slots: ConcurrencySlots | None = None
    """Those of a machine's budget, in which launches also wait for resources."""
    capacity: Capacity = Capacity()
    """For the engine's own budget, if there is no machine."""
    pod_plugins: Collection[str] = ()
    """The ids of the plugins whose actions count toward `Capacity.pending`."""
    record_slots: bool = False
    """Persist a slot before the plugin's first call. For plugins whose first state may be written long after."""
    has_launch: Callable[[TaskAction, int], bool] = lambda action, generation: False
    """Whether a launch is known to exist, although a crash may have kept it out of the action's state."""


class Admission:
    """`on_watch_event` must be a handler of the engine's watch cache, in which `find` looks."""

    def __init__(
        self,
        backend: Backend,
        run_limits: Mapping[str, int],
        find: Callable[[ActionId], TaskAction | None],
        requeue: Callable[[ActionId], None],
    ) -> None:
        self._backend, self._find = backend, find
        self.pauses = Pauses()
        self._runs = RunLimits(run_limits, requeue, lambda root: bool(self.pause_reason(root)))
        self._slots = slots = backend.slots or ConcurrencySlots.of(Budget(backend.capacity), requeue)
        self._children: dict[ActionId, set[ActionId]] = {}
        """The unfinished children of each parent."""
        self._awaited: dict[ActionId, list[ActionId]] = {}
        slots.describe, slots.budget.waits, slots.budget.paused = self._describe, self._waits, self._claim_paused

    def start(self) -> None:
        """Call it after `adopt` for every live action."""
        self._runs.start()

    def adopt(self, action: TaskAction, plugin: Plugin) -> bool:
        """Count an action that an earlier engine has admitted, even above a limit. Returns whether it is one."""
        if admitted := self._has_slot(action, state := read_state(action)):
            self.acquire(action, state, plugin)
        return admitted

    # -- pauses and run slots ----------------------------------------------------------------------------------------

    def set_pauses(self, pauses: Iterable[Pause], actions: Iterable[TaskAction]) -> list[ActionId]:
        """Returns those of `actions` that the change affects."""
        old, self.pauses = self.pauses, Pauses(pauses)
        if old == self.pauses:
            return []
        self._runs.admit()
        self._slots.admit()
        return [each.id for each in actions if old.covering(*_scope(each)) != self.pauses.covering(*_scope(each))]

    def pause_reason(self, action: TaskAction) -> str:
        return self.pauses.wait_reason(*_scope(action))

    def paused_since(self, action: TaskAction) -> dt.datetime | None:
        return min((each.since for each in self.pauses.covering(*_scope(action))), default=None)

    def hold_reason(self, action: TaskAction, state: EngineState) -> str:
        """Why a pause or a run limit holds the action back; empty if neither does."""
        if (reason := self.pause_reason(action)) and not self._has_begun(action, state):
            self.release(action.id)
            return reason
        return self._runs.wait_reason(action.id)

    def is_stalled(self, action: TaskAction) -> bool:
        """Whether it has not started, and waits for something other than resources or a concurrency slot."""
        phase = PluginPhase.of_wire_name(action.status.plugin_phase)
        held = phase in _PENDING and (self.pause_reason(action) or self._runs.wait_reason(action.id))
        return bool(held) or phase is PluginPhase.WAITING_FOR_CACHE

    def _claim_paused(self, claim: Claim) -> str:
        # A reusable worker may serve any run and queue.
        return self.pauses.wait_reason(*(("", "") if claim.shared else (claim.run, claim.queue)))

    # -- concurrency slots -------------------------------------------------------------------------------------------

    def acquire(self, action: TaskAction, state: EngineState, plugin: Plugin) -> str:
        """Queue for the slot of the action's current launch. Returns why it must wait; empty once it may go on."""
        if _uses_machine(plugin):
            return ""  # Its launch claims the slot together with its resources.
        pending = self._slots.budget.settings.pending and plugin.id in self._backend.pod_plugins
        scheduled = PluginPhase.of_wire_name(action.status.plugin_phase) not in _PENDING and state.plugin is not None
        request = _request(action, state, _pending_group(action) if pending and not scheduled else None)
        return (
            self._slots.acquire(request, held=self._has_slot(action, state)) if self._slots.is_limited(request) else ""
        )

    def is_limited(self, action: TaskAction) -> bool:
        """Whether the limit of its run or queue applies."""
        return self._slots.budget.limits(_scope(action)[1], _number(action, ANNOTATION_RUN_LIMIT))

    def must_record(self, action: TaskAction, state: EngineState) -> bool:
        """Whether the slot that was just granted has to be persisted before the plugin is called."""
        return self._backend.record_slots and self.is_limited(action) and not self._has_slot(action, state)

    def observe(self, id: ActionId, plugin: Plugin, transition: Transition, paused: str) -> bool:
        """Take in a plugin's report. Returns whether the action gave up its slot, to wait for the pause `paused`."""
        if transition.phase not in _PENDING:
            self._slots.scheduled(id)
        elif paused and transition.reason == paused and not (_uses_machine(plugin) or self._slots.has_launches(id)):
            self.release(id)
            return True
        return False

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

    def _describe(self, id: ActionId) -> SlotRequest | None:
        action = self._find(id)
        return None if action is None else _request(action, read_state(action))

    # -- waiting parents ---------------------------------------------------------------------------------------------

    def _waits(self, id: ActionId) -> bool:
        """The parent's watch may be served by another replica or control plane, so this goes by the TaskActions."""
        awaited = map(self._find, self._awaited.get(id, ()))
        return id in self._children or any(each is not None and not each.terminal for each in awaited)

    def on_watch_event(self, old: TaskAction | None, new: TaskAction | None) -> None:
        self._runs.on_watch_event(old, new)
        action = new or old
        assert action is not None
        id, live = action.id, new is not None and not new.terminal
        if (token := self._slots.token_of(id)) and token.startswith(ENGINE_TOKEN):
            if not live or token != _token(action, read_state(action)):  # It is in backoff, or suspended.
                self.release(id)
        elif token and not live:
            self.release(id)
        freed = old is None and bool(self._awaited)
        if live and (text := action.metadata.annotations.get(ANNOTATION_AWAITS)):
            names = (each.split("/") for each in text.split())
            self._awaited[id], freed = [ActionId(id.org, *parts) for parts in names if len(parts) == 4], True
        else:
            self._awaited.pop(id, None)
        if (parent := action.parent_id) is not None:
            if live:
                freed |= parent not in self._children
                self._children.setdefault(parent, set()).add(id)
            elif (children := self._children.get(parent)) is not None:
                children.discard(id)
                if not children:
                    del self._children[parent]
        if freed:
            self._slots.admit()


def _uses_machine(plugin: Plugin) -> bool:
    return getattr(plugin, "uses_machine", False)


def _scope(action: TaskAction) -> tuple[str, str]:
    return str(action.id.run_id), action.metadata.annotations.get(ANNOTATION_QUEUE, "")


def _number(action: TaskAction, annotation: str) -> int:
    text = action.metadata.annotations.get(annotation, "")
    return int(text) if text.isdecimal() else 0


def _token(action: TaskAction, state: EngineState) -> str:
    return f"{ENGINE_TOKEN}{action.id}/{action.metadata.uid}/{state.generation}"


def _request(action: TaskAction, state: EngineState, pending_group: Hashable = None) -> SlotRequest:
    notes = action.metadata.annotations
    return SlotRequest(
        token=_token(action, state),
        action=action.id,
        depth=_number(action, ANNOTATION_DEPTH),
        queue=notes.get(ANNOTATION_QUEUE, ""),
        run_limit=_number(action, ANNOTATION_RUN_LIMIT),
        user=notes.get(ANNOTATION_USER, ""),
        pending_group=pending_group,
        running=action.status.plugin_phase == PluginPhase.RUNNING.wire_name,
    )


def _pending_group(action: TaskAction) -> Hashable:
    """Actions whose pods are alike: whatever keeps one of them pending would keep the others pending too. The depth
    separates a recursive task from its own children."""
    id, spec, depth = action.id, action.spec, _number(action, ANNOTATION_DEPTH)
    return id.project, id.domain, _scope(action)[1], depth, spec.interruptible, spec.task_template
