"""The names of `wingbeat.machine.line` and `wingbeat.machine.turns`, on top of `wingbeat.scheduling`."""

from __future__ import annotations

from collections.abc import Callable, Hashable

import msgspec

from wingbeat.resources import ActionId
from wingbeat.scheduling.budget import Budget
from wingbeat.scheduling.fair_queue import FairQueue, Position
from wingbeat.scheduling.limits import pending_reason
from wingbeat.scheduling.slots import ConcurrencySlots, SlotRequest

Line, Place = FairQueue, Position


class Turn(SlotRequest, frozen=True, kw_only=True):
    """A slot request with the field that `capacities` replaced."""

    pending_group: Hashable = None
    """From its admission until `Turns.scheduled`, it counts toward the budget's `pending` limit for this group."""


class Turns(ConcurrencySlots):
    """Concurrency slots that take the released arguments. Each pending group becomes a capacity of the budget."""

    def __init__(self, budget: Budget, admit: Callable[[], None], tell: Callable[[ActionId], None]) -> None:
        super().__init__(budget, admit, tell)

    def is_limited(self, request: SlotRequest) -> bool:
        return _is_limited(self, request)

    def limits(self, turn: SlotRequest) -> bool:
        return _is_limited(self, turn)

    def acquire(
        self, request: SlotRequest | None = None, *, held: bool = False, turn: Turn | None = None, had: bool = False
    ) -> str:
        """`turn` and `had` are the names of `request` and `held` in 0.2.0."""
        request = request or turn
        if request is None:
            raise TypeError("Turns.acquire() has no request; pass a Turn")
        if (group := _pending_group(request)) is not None:
            name, limit = ("pending group", group), self.budget.settings.pending
            self.budget.set_capacity(name, limit or None, pending_reason(limit))
            request = msgspec.structs.replace(request, capacities=(*request.capacities, name))
        return super().acquire(request, held=held or had)


def _is_limited(slots: ConcurrencySlots, request: SlotRequest) -> bool:
    has_capacity = bool(request.capacities or request.lasting) or _pending_group(request) is not None
    return has_capacity or slots.budget.limits(request.queue, request.run_limit)


def _pending_group(request: SlotRequest) -> Hashable:
    return request.pending_group if isinstance(request, Turn) else None
