"""Concurrency slots for actions without a local process of their own: pods, connector jobs, actions in a worker.

They need no resources, but share the concurrency limits of runs and queues with local processes.
"""

from __future__ import annotations

from collections.abc import Callable

import msgspec

from wingbeat.resources import ActionId, TaskAction
from wingbeat.scheduling.budget import Budget, Claim
from wingbeat.scheduling.reservations import Reservations


class SlotRequest(msgspec.Struct, frozen=True, kw_only=True):
    """For one attempt. An action has at most one slot; the other fields are those of `Claim`."""

    token: str
    action: ActionId
    depth: int = 0
    queue: str = ""
    run_limit: int = 0
    user: str = ""


class ConcurrencySlots:
    def __init__(self, budget: Budget, admit: Callable[[], None], requeue: Callable[[ActionId], None]) -> None:
        """`admit` must run the budget's admission and pass each admitted slot or reservation to `grant`, which calls
        `requeue` for its action."""
        self._budget = budget
        self._admit = admit
        self._requeue = requeue
        self._actions: dict[str, ActionId] = {}
        self._tokens: dict[ActionId, str] = {}
        self._blocked: set[ActionId] = set()
        self.reservations = Reservations(budget, admit)

    def limits(self, turn: SlotRequest) -> bool:
        """Whether a concurrency limit applies to the request."""
        return self._budget.limits(turn.queue, turn.run_limit)

    def acquire(self, turn: SlotRequest, *, had: bool = False) -> str:
        """Queue the request, once. Returns why it must wait; empty when it holds a slot or needs none. An attempt
        that `had` a slot before a restart keeps it, even above the limit."""
        if not self.limits(turn):
            return ""
        token, action = turn.token, turn.action
        if token not in self._actions:
            self.forget(action)
            claim = Claim(
                token=token,
                name=f"{action.run}/{action.action}",
                run=str(action.run_id),
                project=action.project,
                user=turn.user,
                cpus=0.0,
                memory=0,
                depth=turn.depth,
                queue=turn.queue,
                run_limit=turn.run_limit,
                bodiless=True,
            )
            self._actions[token], self._tokens[action] = action, token
            if had:
                self._budget.adopt(claim)
                self._budget.set_waiting(token, action in self._blocked)
            else:
                self._budget.add(claim)
                self._admit()
        return self._budget.reason(token)

    def release(self, token: str) -> None:
        """Release a slot, or cancel its request. Idempotent."""
        if token in self._actions:
            del self._tokens[self._actions.pop(token)]
            self._budget.remove(token)
            self._admit()

    def forget(self, action: ActionId) -> None:
        """Release the action's slot, whichever attempt holds it."""
        if action in self._tokens:
            self.release(self._tokens[action])

    def on_watch_event(self, old: TaskAction | None, new: TaskAction | None) -> None:
        """A handler for the watch cache, so that a terminal or deleted action cannot leak its slot."""
        action = new or old
        if action is not None and (new is None or new.terminal):
            self.forget(action.id)

    def grant(self, token: str) -> None:
        """Requeue the action whose slot or reservation the budget has admitted."""
        if token in self.reservations.actions:
            if token != self.reservations.requesting:
                self._requeue(self.reservations.actions[token])
        elif token in self._actions:
            # A retry may start out blocked on the children of the previous attempt.
            self._budget.set_waiting(token, self._actions[token] in self._blocked)
            self._requeue(self._actions[token])
        else:
            self._budget.remove(token)

    def set_waiting(self, action: ActionId, waiting: bool) -> None:
        """An action that is blocked on its children counts toward no limit."""
        (self._blocked.add if waiting else self._blocked.discard)(action)
        if action in self._tokens:
            self._budget.set_waiting(self._tokens[action], waiting)

    ask, leave, saw, came = acquire, release, on_watch_event, grant  # released names, reachable as `Machine.turns`
