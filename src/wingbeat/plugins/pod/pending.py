"""`pending_pods`: the limit on each task's pods that have no node yet, as capacities of the engine's budget."""

from __future__ import annotations

import asyncio
from collections.abc import Hashable

import msgspec

from wingbeat.plugins.pod.shapes import Shape
from wingbeat.resources import ActionId
from wingbeat.scheduling.limits import pending_reason
from wingbeat.scheduling.slots import ConcurrencySlots

STALL_SECONDS = 60.0
YIELD_SECONDS = 15.0
"""Longer than kube-scheduler's maximum backoff of 10 seconds."""


class _Group(msgspec.Struct):
    limit: int
    priority: int
    shapes: set[Hashable] = set()
    pending: set[ActionId] = set()
    stuck: set[ActionId] = set()
    """Those that were pending when the limit was last raised."""
    moved: bool = True
    """A pod was created or scheduled since the last check."""
    yields_to: set[Hashable] = set()
    """The more urgent tasks whose pending pods it has passed. It gets no new pod while there is one."""
    timer: asyncio.TimerHandle | None = None
    """Ends `yields_to`."""
    ignored_by: set[Hashable] = set()
    """The tasks that have yielded to it in vain, since it last had no pending pod."""


class PendingPods:
    """Each task has a capacity, and one for each shape of its pods.

    A full cluster cannot be told from pods that will never be scheduled. So a task that has made no progress for
    `STALL_SECONDS` gets room for one more pod, which only another shape can take. It loses that room as soon as one of
    the earlier pods moves. `run` has to run beside the engine.

    kube-scheduler retries new pods sooner than old ones, so a fan-out could starve a more urgent task. One that passes
    such a task yields: it gets no new pod until that task has none pending, or it is clear that yielding does not help.
    """

    def __init__(self, slots: ConcurrencySlots, limit: int) -> None:
        self._slots, self._budget, self._limit = slots, slots.budget, limit
        self._reason = pending_reason(limit)
        self._groups: dict[Hashable, _Group] = {}

    def capacities(self, task: Hashable, shape: Shape) -> tuple[Hashable, ...]:
        if not self._limit:
            return ()
        if (name := ("pending", task)) not in self._groups:
            self._groups[name] = _Group(self._limit, shape.priority)
            self._budget.set_capacity(name, self._limit, self._reason)
        self._groups[name].shapes.add(alike := (name, shape))
        return name, alike

    def observe(self, task: Hashable, id: ActionId, *, pending: bool) -> None:
        if (group := self._groups.get(name := ("pending", task))) is None or pending == (id in group.pending):
            return
        group.moved = True
        (group.pending.add if pending else group.pending.discard)(id)
        if not pending:
            # `pending` may still have aborted actions, and the budget still counts this one.
            was_last = not group.pending or self._budget.in_use(name) <= 1
            self._yield(name, group, YIELD_SECONDS if was_last else STALL_SECONDS)
            if was_last:
                self._end_precedence(name, group)
        if id in group.stuck:
            self._reset(name, group)
            self._slots.admit()

    def _yield(self, name: Hashable, group: _Group, timeout: float) -> None:
        if not self._budget.waiting_for(name):
            return
        for key, other in self._groups.items():
            has_pending = other.pending and self._budget.in_use(key)
            if has_pending and other.priority > group.priority and name not in other.ignored_by:
                group.yields_to.add(key)
        if group.yields_to:
            self._apply(name, group, timeout)

    def _end_precedence(self, name: Hashable, group: _Group) -> None:
        group.ignored_by.clear()
        for key, other in self._groups.items():
            if name in other.yields_to:
                other.yields_to.remove(name)
                self._apply(key, other)

    def _give_up(self, name: Hashable, group: _Group) -> None:
        for key in group.yields_to & self._groups.keys():
            self._groups[key].ignored_by.add(name)
        group.yields_to.clear()
        self._apply(name, group)
        self._slots.admit()

    def _apply(self, name: Hashable, group: _Group, timeout: float | None = None) -> None:
        if group.timer is not None and (timeout is not None or not group.yields_to):
            group.timer.cancel()
        if timeout is not None:
            group.timer = asyncio.get_running_loop().call_later(timeout, self._give_up, name, group)
        self._budget.set_capacity(name, 0 if group.yields_to else group.limit, self._reason)

    async def run(self) -> None:
        while True:
            await asyncio.sleep(STALL_SECONDS)
            for name, group in list(self._groups.items()):
                self._check(name, group)
            self._slots.admit()

    def _check(self, name: Hashable, group: _Group) -> None:
        budget, moved, group.moved = self._budget, group.moved, False
        used, waiting = budget.in_use(name), budget.waiting_for(name)
        if used < self._limit and group.stuck:
            self._reset(name, group)
        elif used >= group.limit and waiting and not moved:
            group.limit, group.stuck = used + 1, set(group.pending)
            self._apply(name, group)
            for shape in group.shapes:
                budget.set_capacity(shape, budget.in_use(shape) or None, self._reason)
        for shape in [each for each in group.shapes if not (budget.in_use(each) or budget.waiting_for(each))]:
            group.shapes.remove(shape)
            budget.set_capacity(shape, None, "")
        if not (used or waiting or group.yields_to):
            del self._groups[name]
            budget.set_capacity(name, None, "")

    def _reset(self, name: Hashable, group: _Group) -> None:
        group.limit, group.stuck = self._limit, set()
        self._apply(name, group)
        for shape in group.shapes:
            self._budget.set_capacity(shape, None, "")
