"""The concurrency slots of actions, as claims without resources.

While an action has local processes, their claims take the place of its slot. So it is not counted twice, and holds no
slot while it waits for resources, which could be those of a parent whose child needs that slot.
"""

from __future__ import annotations

from collections.abc import Callable, Hashable

import msgspec

from wingbeat.resources import ActionId
from wingbeat.scheduling.budget import Budget
from wingbeat.scheduling.claim import LATE_START, PLUGIN_SLOT, SLOT, Claim
from wingbeat.scheduling.reservations import Reservations

ENGINE_TOKEN = "engine:"
"""Begins the tokens of the engine's requests. A plugin may make requests of its own."""
ON_TIME = 0.2
"""Seconds after its admission within which a task's code starts on the rate that the admission has used."""
_LATE = "late:"


class SlotRequest(msgspec.Struct, frozen=True, kw_only=True):
    """For one attempt. An action has at most one slot; the other fields are those of `Claim`."""

    token: str
    action: ActionId
    depth: int = 0
    queue: str = ""
    run_limit: int = 0
    user: str = ""
    running: bool = False
    """The attempt is running already."""
    capacities: tuple[Hashable, ...] = ()
    lasting: tuple[Hashable, ...] = ()


class ConcurrencySlots:
    """Keeps the concurrency slot of each action in a budget, and requeues the action when that is admitted.

    An action has at most one slot. Its claim is in the budget only while the action has no local process.
    """

    def __init__(self, budget: Budget, admit: Callable[[], None], requeue: Callable[[ActionId], None]) -> None:
        """`admit` must run the budget's admission and pass each admitted slot or reservation to `grant`, which calls
        `requeue` for its action."""
        self.budget = budget
        self.admit = admit
        self._known: dict[ActionId, SlotRequest] = {}
        self._requeue = requeue
        self._actions: dict[str, ActionId] = {}
        self._claims: dict[str, Claim] = {}
        self._launches: dict[ActionId, set[str]] = {}
        self._requesting = ""
        self._tokens: dict[ActionId, str] = {}
        self._late_starts: dict[str, Callable[[], None]] = {}
        """By the token of a queued `LATE_START`: what starts the task's code."""
        self.reservations = Reservations(budget, admit)
        budget.on_change(admit)

    @classmethod
    def of(cls, budget: Budget, requeue: Callable[[ActionId], None]) -> ConcurrencySlots:
        """For a budget that has no other claims."""

        def admit() -> None:
            for admission in budget.admit():
                slots.grant(admission.claim.token)

        slots = cls(budget, admit, requeue)
        return slots

    def set_description(self, action: ActionId, request: SlotRequest | None) -> None:
        """The engine reports each change of an action here, and None once that is gone."""
        if request is None:
            self._known.pop(action, None)
        else:
            self._known[action] = request

    def describe(self, action: ActionId) -> SlotRequest | None:
        """The request that the engine would make for an action, without a token or capacities. None for what the engine
        does not know, such as an app."""
        return self._known.get(action)

    def is_limited(self, request: SlotRequest) -> bool:
        """Whether a limit applies to the request."""
        return bool(request.capacities or request.lasting) or self.budget.limits(request.queue, request.run_limit)

    def token_of(self, action: ActionId) -> str:
        """Of its slot or request; empty if it has neither."""
        return self._tokens.get(action, "")

    def acquire(self, request: SlotRequest, *, held: bool = False) -> str:
        """Queue the request, once. Returns why it must wait; empty when it holds a slot or needs none. An attempt
        that `held` a slot before a restart keeps it, even above the limit."""
        if not self.is_limited(request):
            return ""
        token, action = request.token, request.action
        by_engine = token.startswith(ENGINE_TOKEN)
        if not by_engine and self.token_of(action).startswith(ENGINE_TOKEN):
            return ""
        if token not in self._actions:
            self.forget(action)
            self._claims[token] = Claim(
                kind=SLOT if by_engine else PLUGIN_SLOT,
                token=token,
                name=f"{action.run}/{action.action}",
                run=str(action.run_id),
                project=action.project,
                user=request.user,
                depth=request.depth,
                queue=request.queue,
                run_limit=request.run_limit,
                action=action,
                capacities=request.capacities,
                lasting=request.lasting,
            )
            self._actions[token], self._tokens[action] = action, token
            if action in self._launches:
                return ""
            if held:
                self.budget.adopt(self._claims[token])
                return ""
            self.budget.add(self._claims[token])
            if not self.budget.is_held(token):
                self._requesting = token if by_engine else ""  # The engine sees a grant without being requeued.
                self.admit()
                self._requesting = ""
        if held and self.budget.is_queued(token):
            self.budget.adopt(self._claims[token])
        return self.budget.reason(token)

    def is_queued(self, action: ActionId) -> bool:
        return self.budget.is_queued(self.token_of(action))

    def capacities_of(self, action: ActionId) -> tuple[Hashable, ...]:
        """Those that its claim names, until `scheduled`."""
        return claim.capacities if (claim := self._claims.get(self.token_of(action))) else ()

    def put_back(self, action: ActionId) -> None:
        """Nothing exists of the action's launch after all, so it waits for admission again, in the place that it had.
        Close the capacity that refused it first, or it is admitted again at once."""
        if self.budget.is_admitted(token := self.token_of(action)):
            self.budget.put_back(token)
            self.admit()

    def queue_for(self, action: ActionId, capacities: tuple[Hashable, ...]) -> None:
        """As `put_back`, but at the end of the queue, for an action that needs other capacities than it has named."""
        if self.budget.is_admitted(token := self.token_of(action)):
            self.budget.put_back(token)
            self.budget.remove(token)
            self._claims[token] = msgspec.structs.replace(self._claims[token], capacities=capacities)
            self.budget.add(self._claims[token])
            self.admit()

    def release_capacity(self, action: ActionId, name: Hashable) -> None:
        if self.budget.release_capacity(self.token_of(action), name):
            self.admit()

    def scheduled(self, action: ActionId) -> None:
        """Its pod or job is no longer pending."""
        if (claim := self._claims.get(self.token_of(action))) and claim.capacities:
            self._claims[claim.token] = msgspec.structs.replace(claim, capacities=())
            limited = claim.lasting or self.budget.limits(claim.queue, claim.run_limit)
            (self.budget.ready if limited else self.budget.remove)(claim.token)
            self.admit()

    def has_rate(self, action: ActionId) -> bool:
        """Whether a rate applies to the action's slot, so that its code should start through `start_within_rate`."""
        slot = self._claims.get(self.token_of(action))
        return slot is not None and self.budget.has_rate(slot.queue)

    def start_within_rate(self, action: ActionId, start: Callable[[], None]) -> None:
        """Call `start` once the code of an admitted action may begin: at once, unless the admission was a while ago.

        Actions that were admitted while their worker loaded would otherwise all begin together. Each queues for the
        rate again, ahead of all others. Calling this again meanwhile replaces `start`."""
        slot = self._claims.get(self.token_of(action))
        if slot is None or self.budget.is_recent(slot.token, ON_TIME):
            start()
            return
        late = Claim(
            kind=LATE_START, token=_LATE + slot.token, name=slot.name, run=slot.run, queue=slot.queue, urgent=True
        )
        self._late_starts[late.token] = start
        self.budget.refund(slot)
        self.budget.add(late)
        self.admit()

    def add_launch(self, action: ActionId, token: str) -> None:
        """A process of the action is queued or running. The caller runs admission."""
        self._launches.setdefault(action, set()).add(token)
        self.budget.remove(self.token_of(action))

    def remove_launch(self, action: ActionId, token: str) -> None:
        """After its last process, an action has its slot again until that is released."""
        if token in (tokens := self._launches.get(action, set())):
            tokens.remove(token)
            if not tokens:
                del self._launches[action]
                if action in self._tokens:
                    self.budget.adopt(self._claims[self._tokens[action]])

    def has_launches(self, action: ActionId) -> bool:
        return action in self._launches

    def release(self, token: str) -> None:
        """Release a slot, or cancel its request. Idempotent."""
        if token in self._actions:
            del self._tokens[self._actions.pop(token)], self._claims[token]
            self.budget.remove(token)
            if self._late_starts.pop(_LATE + token, None):
                self.budget.remove(_LATE + token)
            self.admit()

    def forget(self, action: ActionId) -> None:
        """Release the action's slot, whichever attempt holds it."""
        if action in self._tokens:
            self.release(self._tokens[action])

    def grant(self, token: str) -> None:
        """Requeue the action whose slot or reservation the budget has admitted, or begin a late start."""
        if token in self.reservations.actions:
            if token != self.reservations.requesting:
                self._requeue(self.reservations.actions[token])
        elif token in self._actions:
            if token != self._requesting:
                self._requeue(self._actions[token])
        else:  # A late start holds nothing, and neither should a claim that nobody here wants any more.
            self.budget.remove(token)
            if start := self._late_starts.pop(token, None):
                start()
