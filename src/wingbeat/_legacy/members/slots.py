"""The methods that `ConcurrencySlots` has as `Machine.turns`."""

from __future__ import annotations

from typing import Any

from wingbeat._legacy.members import member_of
from wingbeat.resources import ActionId, TaskAction
from wingbeat.scheduling.slots import ConcurrencySlots, SlotRequest

_is_limited = ConcurrencySlots.is_limited
"""The function itself: a definition of either of its names must not call the other name."""


@member_of(ConcurrencySlots)
def set_waiting(self: ConcurrencySlots, action: ActionId, waiting: bool) -> None:
    self.budget.waits.mark(action, waiting)


@member_of(ConcurrencySlots)
def ask(self: ConcurrencySlots, turn: SlotRequest, *, had: bool = False) -> str:
    return self.acquire(turn, held=had)


@member_of(ConcurrencySlots)
def limits(self: ConcurrencySlots, turn: SlotRequest) -> bool:
    return _is_limited(self, turn)


@member_of(ConcurrencySlots)
def on_watch_event(self: ConcurrencySlots, old: TaskAction | None, new: TaskAction | None) -> None:
    """A handler for the watch cache, so that a terminal or deleted action cannot leak its slot."""
    action = new or old
    if action is not None and (new is None or new.terminal):
        self.forget(action.id)


@member_of(ConcurrencySlots)
def saw(self: Any, old: TaskAction | None, new: TaskAction | None) -> None:
    self.on_watch_event(old, new)
