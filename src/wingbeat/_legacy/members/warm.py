"""The released way to tell reusable workers that an action waits for others."""

from __future__ import annotations

from typing import Any

from wingbeat._legacy.members import member_of
from wingbeat.plugins.reusable.warm import WarmProcesses
from wingbeat.resources import ActionId


@member_of(WarmProcesses)
def set_waiting(self: WarmProcesses[Any], id: ActionId, waiting: bool) -> None:
    self._slots.budget.waits.mark(id, waiting)
