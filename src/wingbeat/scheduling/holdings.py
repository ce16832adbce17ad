"""What each claim of a budget holds, and how that follows the waits of its action."""

from __future__ import annotations

import sys
from collections import defaultdict
from collections.abc import Callable, Iterator

from wingbeat.resources import ActionId
from wingbeat.scheduling.claim import RECLAIMED_SLOT, Claim
from wingbeat.scheduling.limits import Limit, Limits, SlotLimit
from wingbeat.scheduling.order import Order, Route
from wingbeat.scheduling.usage import Allocation, Usage
from wingbeat.scheduling.waits import Waits

_RECLAIM = "reclaim:"


class Holdings:
    """Moves claims into and out of the order, and charges admitted ones to their gates and to the sums of resources.

    An action that waits is blocked, but keeps its concurrency slots. The engine takes them away if the wait could last
    for ever (`give_up`), and gets them back before it ends the wait (`reclaim`). An action that works always counts.
    """

    def __init__(self, order: Order, limits: Limits, changed: Callable[[], None]) -> None:
        self._order, self._limits, self._changed = order, limits, changed
        self.allocations: dict[str, Allocation] = {}
        self.machine = Usage()
        self.starting = 0
        self._projects: defaultdict[str, Usage] = defaultdict(Usage)
        self._tokens: dict[ActionId, list[str]] = {}
        """Of each action's queued and admitted claims."""
        self._lenders: dict[str, tuple[ActionId, ...]] = {}
        """The ancestors with which a queued claim was routed, if it has any."""
        self.read(Waits())

    def read(self, waits: Waits) -> None:
        self.waits = waits
        waits.subscribe(self._on_wait)

    def of_project(self, project: str) -> Usage:
        return self._projects[project]

    # -- queued claims -----------------------------------------------------------------------------------------------

    def enqueue(self, claim: Claim, priority: int, place: tuple[int, int] | None = None) -> None:
        self._order.add(claim, priority, self._route(claim), place)
        self._index(claim)

    def reroute(self, claim: Claim) -> None:
        old, lenders = self._order.route(claim.token), self._lenders.pop(claim.token, ())
        self._order.reroute(claim.token, self._route(claim))
        self._limits.leave(old, lenders)

    def _route(self, claim: Claim) -> Route:
        ancestors = self.waits.ancestors(claim.action) if self._limits.applies(claim.queue, claim.run_limit) else ()
        if ancestors:
            self._lenders[claim.token] = ancestors
        return self._limits.route(claim, ancestors)

    def _index(self, claim: Claim) -> None:
        if claim.action is not None:
            self._tokens.setdefault(claim.action, []).append(claim.token)

    # -- admitted claims ---------------------------------------------------------------------------------------------

    def allocate(self, allocation: Allocation) -> None:
        claim = allocation.claim
        self.allocations[claim.token] = allocation
        self._index(claim)
        self.starting += allocation.starting
        allocation.until_ready = self._limits.capacities(claim)
        allocation.lasting = self._limits.capacities(claim, lasting=True)
        for gate in (*allocation.until_ready, *allocation.lasting):
            gate.add(1)
        for usage in (self.machine, self._projects[claim.project]):
            usage.add(allocation)
        self._hold(allocation)
        self._follow(allocation)

    def ready(self, token: str) -> None:
        if allocation := self.allocations.get(token):
            self.starting -= allocation.starting
            for gate in allocation.until_ready:
                gate.add(-1)
                self._limits.tidy(gate)
            allocation.starting, allocation.until_ready = False, []

    def release_capacity(self, token: str, gate: Limit | None) -> bool:
        if gate is None or (allocation := self.allocations.get(token)) is None or gate not in allocation.until_ready:
            return False
        allocation.until_ready.remove(gate)
        gate.add(-1)
        self._limits.tidy(gate)
        return True

    def remove(self, token: str) -> None:
        if token in self._order:
            claim = self._order[token]
            self._limits.leave(self._order.remove(token), self._lenders.pop(token, ()))
        elif allocation := self.allocations.get(token):
            claim = allocation.claim
            allocation.until_ready += allocation.lasting
            self.ready(token)
            del self.allocations[token]
            for usage in (self.machine, self._projects[claim.project]):
                usage.remove(allocation)
            self._release(allocation)
            self._end_reclaim(allocation)
        else:
            return
        if claim.action is not None:
            self._tokens[claim.action].remove(token)
            if not self._tokens[claim.action]:
                del self._tokens[claim.action]

    def recount(self) -> None:
        """Work that was adopted before its ancestors were known may stand in for them."""
        for allocation in self.allocations.values():
            if allocation.slots:
                self._release(allocation)
                self._hold(allocation)

    # -- waits -------------------------------------------------------------------------------------------------------

    def set_idle(self, token: str, idle: bool) -> None:
        if allocation := self.allocations.get(token):
            allocation.idle = idle
            self._follow(allocation)

    def _on_wait(self, action: ActionId, waiting: bool) -> None:
        if allocations := self._of(action):
            for allocation in allocations:
                self._follow(allocation)
            self._changed()

    def _of(self, action: ActionId) -> list[Allocation]:
        return [self.allocations[token] for token in self._tokens.get(action, ()) if token in self.allocations]

    def _follow(self, allocation: Allocation) -> None:
        action = allocation.claim.action
        blocked = allocation.idle or (action is not None and self.waits.is_waiting(action))
        if blocked != allocation.blocked:
            usages = self.machine, self._projects[allocation.claim.project]
            for usage in usages:
                usage.remove(allocation)
            allocation.blocked = blocked
            for usage in usages:
                usage.add(allocation)
        if not blocked:
            self._hold(allocation)  # even above the limit, if its wait has ended without `reclaim`
        elif allocation.idle or (action is not None and self.waits.is_marked(action)):
            self._release(allocation)

    def _hold(self, allocation: Allocation) -> None:
        if allocation.slots is None:
            claim = allocation.claim
            allocation.slots = list(self._limits.slots_of(claim))
            for limit in allocation.slots:
                limit.hold(claim.token, claim.action, self.waits.ancestors(claim.action))
            self._end_reclaim(allocation)

    def _release(self, allocation: Allocation) -> None:
        if allocation.slots:
            for limit in allocation.slots:
                limit.release(allocation.claim.token)
                self._limits.tidy(limit)
            allocation.slots = None

    def full_limits(self) -> Iterator[tuple[SlotLimit, list[ActionId]]]:
        """Each concurrency limit that delays a claim or is exceeded, with those of its holders that wait."""
        for limit in list(self._limits.slots.values()):
            if not limit.is_open and (limit.queued or limit.is_exceeded()):
                actions = (action for action, _ in limit.holders.values())
                yield limit, [each for each in actions if each is not None and self.waits.is_waiting(each)]

    def has_limits(self) -> bool:
        return bool(self._limits.slots)

    def closed_limits(self, action: ActionId) -> list[tuple[SlotLimit, bool]]:
        """The concurrency limits at which the action's claims are queued, and whether an ancestor could lend each."""
        routes = (self._order.route(token) for token in self._tokens.get(action, ()) if token in self._order)
        closed = (gates for route in routes for gates in route if not any(gate.is_open for gate in gates))
        return [(gate, bool(loans)) for gate, *loans in closed if isinstance(gate, SlotLimit)]

    def give_up(self, action: ActionId) -> bool:
        """Free the concurrency slots of a waiting action. Returns whether it had any; the caller runs admission."""
        holders = [each for each in self._of(action) if each.slots]
        for allocation in holders:
            self._release(allocation)
        return bool(holders)

    def has_given_up(self, action: ActionId) -> bool:
        return any(each.slots is None and not each.idle for each in self._of(action))

    def reclaim(self, action: ActionId, then: Callable[[], None]) -> bool:
        """Queue the action for the slots that it gave up, ahead of all others. Returns whether it has to wait; if so,
        `then` is called once it has them or no longer needs them. The caller runs admission."""
        for allocation in self._of(action):
            if allocation.slots is not None:
                continue
            claim, ancestors = allocation.claim, self.waits.ancestors(action)
            if all(each.has_room_for(action, ancestors) for each in self._limits.slots_of(claim)):
                self._hold(allocation)
                continue
            request = Claim(
                kind=RECLAIMED_SLOT,
                token=_RECLAIM + claim.token,
                name=claim.name,
                run=claim.run,
                queue=claim.queue,
                run_limit=claim.run_limit,
                action=action,
            )
            if request.token not in self._order:
                self.enqueue(request, sys.maxsize)
            allocation.on_reclaimed.append(then)
            return True
        return False

    def reclaim_reason(self, action: ActionId) -> str:
        """Empty if it is not queued by `reclaim`."""
        for token in self._tokens.get(action, ()):
            if token.startswith(_RECLAIM):
                return self._limits.reason(self._order[token], self._order.route(token)) or "waiting for its turn"
        return ""

    def grant_reclaim(self, token: str) -> bool:
        """False if the token is that of an ordinary claim."""
        if is_reclaim := token.startswith(_RECLAIM) and token.removeprefix(_RECLAIM) in self.allocations:
            self._hold(self.allocations[token.removeprefix(_RECLAIM)])
        return is_reclaim

    def _end_reclaim(self, allocation: Allocation) -> None:
        if callbacks := allocation.on_reclaimed:
            allocation.on_reclaimed = []
            self.remove(_RECLAIM + allocation.claim.token)
            for callback in callbacks:
                callback()
