"""Turns of actions that are no process of their own: in a shared process, of an outside service, or of the engine.

They ask nothing of the computer, but the limits of their run and of their queue hold for them as for all others.
"""

from __future__ import annotations

from collections.abc import Callable

import msgspec

from wingbeat.machine.budget import Budget, Claim
from wingbeat.machine.reservations import Reservations
from wingbeat.resources import ActionId, TaskAction


class Turn(msgspec.Struct, frozen=True, kw_only=True):
    """Of one attempt; an action has one at a time."""

    token: str
    action: ActionId
    depth: int = 0
    queue: str = ""
    run_limit: int = 0
    """Actions of its run that may be active at once; 0: any number."""


class Turns:
    def __init__(self, budget: Budget, admit: Callable[[], None], tell: Callable[[ActionId], None]) -> None:
        """`admit` has the budget looked at again; `tell` is told whose turn has come."""
        self._budget = budget
        self._admit = admit
        self._tell = tell
        self._actions: dict[str, ActionId] = {}
        self._tokens: dict[ActionId, str] = {}
        self._parents: set[ActionId] = set()
        self.reservations = Reservations(budget, admit)

    def limits(self, turn: Turn) -> bool:
        """Whether anything limits it."""
        return self._budget.limits(turn.queue, turn.run_limit)

    def ask(self, turn: Turn, *, had: bool = False) -> str:
        """Empty when it has its turn, else what it waits for, in words. One that `had` it, as known from before a
        restart, keeps it whatever the limits say. Where nothing limits it, nothing is remembered."""
        if not self.limits(turn):
            return ""
        if turn.token not in self._actions:
            self.forget(turn.action)
            claim = Claim(
                token=turn.token,
                name=f"{turn.action.run}/{turn.action.action}",
                run=str(turn.action.run_id),
                cpus=0.0,
                memory=0,
                depth=turn.depth,
                queue=turn.queue,
                run_limit=turn.run_limit,
                bodiless=True,
            )
            self._actions[turn.token] = turn.action
            self._tokens[turn.action] = turn.token
            if had:
                self._budget.adopt(claim)
                self._budget.set_waiting(turn.token, turn.action in self._parents)
            else:
                self._budget.add(claim)
                self._admit()
        return self._budget.reason(turn.token)

    def leave(self, token: str) -> None:
        """It has ended, or no longer waits. Idempotent."""
        action = self._actions.pop(token, None)
        if action is not None:
            del self._tokens[action]
            self._budget.remove(token)
            self._admit()

    def forget(self, action: ActionId) -> None:
        """None of its attempts is under way."""
        if action in self._tokens:
            self.leave(self._tokens[action])

    def saw(self, old: TaskAction | None, new: TaskAction | None) -> None:
        """A handler for a watch cache: what has ended or gone has no turn any more, whoever forgot to say so."""
        action = new or old
        if action is not None and (new is None or new.terminal):
            self.forget(action.id)

    def came(self, token: str) -> None:
        """The budget has let it in."""
        if token in self.reservations.actions:
            self._tell(self.reservations.actions[token])
            return
        action = self._actions.get(token)
        if action is None:
            self._budget.remove(token)
            return
        # An attempt may begin with the children of the one before.
        self._budget.set_waiting(token, action in self._parents)
        self._tell(action)

    def set_waiting(self, action: ActionId, waiting: bool) -> None:
        """As `Machine.set_waiting`: who only waits for its children is not counted."""
        (self._parents.add if waiting else self._parents.discard)(action)
        if action in self._tokens:
            self._budget.set_waiting(self._tokens[action], waiting)
