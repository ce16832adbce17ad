"""The limits of runs (`max_action_concurrency`) and of queues on a cluster, where no machine of ours counts what runs.

Nothing of it is stored: who runs, and who only waits for children, is what the TaskActions say. So whichever replica
works knows it, and so does the next one.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping

from wingbeat.machine import Budget, BudgetSettings, Queue, Turns
from wingbeat.plugins import InTurn, Plugin
from wingbeat.resources import ActionId, TaskAction


class Limits:
    """`saw` has to be a handler of the engine's watch cache."""

    def __init__(self, queues: Mapping[str, Queue], wake: Callable[[ActionId], None]) -> None:
        """`wake` is told whose turn has come."""
        self._budget = Budget(BudgetSettings(cpus=0.0, memory=0, queues=dict(queues)))
        self._turns = Turns(self._budget, self._admit, wake)
        self._children: dict[ActionId, set[ActionId]] = {}
        """Of each parent those that have not ended."""

    def over(self, plugins: Iterable[Plugin]) -> list[InTurn]:
        """The same plugins, kept to the limits."""
        return [InTurn(plugin, self._turns, noted=True) for plugin in plugins]

    def saw(self, old: TaskAction | None, new: TaskAction | None) -> None:
        self._turns.saw(old, new)
        action = new or old
        assert action is not None
        ended = new is None or new.terminal
        parent = action.parent_id
        if parent is None:
            return
        children = self._children.setdefault(parent, set())
        waited = bool(children)
        (children.discard if ended else children.add)(action.id)
        if waited != bool(children):
            # Its watch may be at another replica, or at a control plane elsewhere. A live child says the same.
            self._turns.set_waiting(parent, not waited)
            self._admit()
        if not children:
            del self._children[parent]

    def _admit(self) -> None:
        for admission in self._budget.admit():
            self._turns.came(admission.claim.token)
