"""The concurrency limits of runs (`max_action_concurrency`) and queues on a cluster.

Nothing is stored. Which actions hold a slot, and which are blocked on their children, follows from the TaskActions, so
a new leader rebuilds it from its watch.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping

from wingbeat._legacy.turns import InTurn
from wingbeat.plugins import Plugin
from wingbeat.resources import ActionId, TaskAction
from wingbeat.scheduling.budget import Budget, Capacity, Queue
from wingbeat.scheduling.slots import ConcurrencySlots


class Limits:
    """`saw` must be registered as a handler of the engine's watch cache."""

    def __init__(self, queues: Mapping[str, Queue], wake: Callable[[ActionId], None]) -> None:
        """`wake` requeues an action that was granted a slot."""
        self._budget = Budget(Capacity(queues=dict(queues)))
        self._slots = ConcurrencySlots(self._budget, self._admit, wake)
        self._children: dict[ActionId, set[ActionId]] = {}
        """The unfinished children of each parent."""

    def over(self, plugins: Iterable[Plugin]) -> list[InTurn]:
        """The same plugins, subject to the limits."""
        return [InTurn(plugin, self._slots, noted=True) for plugin in plugins]

    def saw(self, old: TaskAction | None, new: TaskAction | None) -> None:
        self._slots.on_watch_event(old, new)  # type: ignore[attr-defined]
        action = new or old
        if action is None or (parent := action.parent_id) is None:
            return
        children = self._children.setdefault(parent, set())
        was_blocked = bool(children)
        (children.discard if new is None or new.terminal else children.add)(action.id)
        if was_blocked != bool(children):
            # The parent's watch may be served by another replica or control plane, so go by its unfinished children.
            self._budget.waits.mark(parent, not was_blocked)
            self._admit()
        if not children:
            del self._children[parent]

    def _admit(self) -> None:
        for admission in self._budget.admit():
            self._slots.grant(admission.claim.token)
