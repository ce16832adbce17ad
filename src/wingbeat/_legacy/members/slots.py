"""The methods that `ConcurrencySlots` has as `Machine.turns`."""

from __future__ import annotations

from wingbeat._legacy.members import member_of
from wingbeat.resources import ActionId
from wingbeat.scheduling.slots import ConcurrencySlots, SlotRequest


@member_of(ConcurrencySlots)
def set_waiting(self: ConcurrencySlots, action: ActionId, waiting: bool) -> None:
    self.budget.waits.mark(action, waiting)


@member_of(ConcurrencySlots)
def ask(self: ConcurrencySlots, turn: SlotRequest, *, had: bool = False) -> str:
    return self.acquire(turn, held=had)


@member_of(ConcurrencySlots)
def limits(self: ConcurrencySlots, turn: SlotRequest) -> bool:
    return self._is_limited(turn)
