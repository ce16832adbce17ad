"""The names of `wingbeat.machine.line` and `wingbeat.machine.turns`, on top of `wingbeat.scheduling`."""

from __future__ import annotations

from collections.abc import Callable

from wingbeat.resources import ActionId
from wingbeat.scheduling.budget import Budget
from wingbeat.scheduling.fair_queue import FairQueue, Position
from wingbeat.scheduling.slots import ConcurrencySlots, SlotRequest

Line, Place, Turn = FairQueue, Position, SlotRequest


class Turns(ConcurrencySlots):
    def __init__(self, budget: Budget, admit: Callable[[], None], tell: Callable[[ActionId], None]) -> None:
        super().__init__(budget, admit, tell)
