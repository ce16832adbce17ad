"""The gates of a budget: pauses, concurrency limits, rates and the capacities of back ends."""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import Callable, Hashable, Iterable, Iterator
from typing import Any

from wingbeat.resources import ActionId
from wingbeat.scheduling.claim import Capacity, Claim, Serves
from wingbeat.scheduling.order import Gate, Route
from wingbeat.scheduling.pauses import Pauses
from wingbeat.scheduling.queues import NO_QUEUE, Queue, Rate, configured_name

_NO_SLOT = "waiting for a concurrency slot: "


class Limit(Gate):
    """A gate that is open while fewer than `size` units are in use. None is unlimited."""

    __slots__ = ("is_set", "name", "reason", "size", "used")

    def __init__(self, name: Hashable, size: int | None = None, reason: str = "") -> None:
        super().__init__(size != 0)
        self.name, self.size, self.reason, self.used = name, size, reason, 0
        self.is_set = False
        """A back end has set its size, so it is kept while it is unused."""

    def add(self, units: int) -> None:
        self.used += units
        self.set_open(self.size is None or self.used < self.size)

    def is_needed(self) -> bool:
        return bool(self.used or self.queued or self.is_set)


class SlotLimit(Limit):
    """A concurrency limit. An action keeps its slot while it waits, and lends it to one descendant at a time.

    So `used` counts the holders that have no holder below them. It does not rise when a descendant returns a slot, and
    a parent never goes on above the limit.
    """

    __slots__ = ("_below", "_loans", "_own", "holders")

    def __init__(self, name: Hashable, size: int, reason: str) -> None:
        super().__init__(name, size, reason)
        self.holders: dict[str, tuple[ActionId | None, tuple[ActionId, ...]]] = {}
        """By token: its action and that action's ancestors."""
        self._own: Counter[ActionId] = Counter()
        self._below: Counter[ActionId] = Counter()
        self._loans: dict[ActionId, Gate] = {}

    def gates(self, ancestors: Iterable[ActionId]) -> tuple[Gate, ...]:
        """The ways to get a slot: a free one, or that of an ancestor."""
        lenders = [each for each in ancestors if each in self._own]
        return self, *(self._loans.setdefault(each, Gate(each not in self._below)) for each in lenders)

    def forget_loans(self, ancestors: Iterable[ActionId]) -> None:
        for each in ancestors:
            if each in self._loans and not self._loans[each].queued:
                del self._loans[each]

    def has_lent(self, action: ActionId | None) -> bool:
        return action in self._below

    def has_room_for(self, action: ActionId, ancestors: Iterable[ActionId]) -> bool:
        inherits = self.has_lent(action) and not self.is_exceeded()
        return self.is_open or inherits or any(x in self._own and x not in self._below for x in ancestors)

    def is_exceeded(self) -> bool:
        return self.size is not None and self.used > self.size

    def hold(self, token: str, action: ActionId | None, ancestors: tuple[ActionId, ...]) -> None:
        self.holders[token] = action, ancestors
        self._count(action, ancestors, 1)

    def release(self, token: str) -> None:
        self._count(*self.holders.pop(token), -1)

    def _count(self, action: ActionId | None, ancestors: tuple[ActionId, ...], change: int) -> None:
        own, below, units = self._own, self._below, change
        for counter, each in [*([(own, action)] if action else ()), *((below, each) for each in ancestors)]:
            units += each in own and each in below
            counter[each] += change
            if not counter[each]:
                del counter[each]
            units -= each in own and each in below
            if loan := self._loans.get(each):
                loan.set_open(each in own and each not in below)
        self.add(units)


class _Pace(Limit):
    """A rate: it closes for one interval after each start."""

    __slots__ = ("interval", "last", "timer")

    def __init__(self, name: Hashable, rate: Rate, owner: str) -> None:
        super().__init__(name, 1, f"waiting for the rate limit of {owner} ({rate.text})")
        self.interval, self.last = rate.interval, ""
        self.timer: asyncio.TimerHandle | None = None


class Limits:
    """Creates the gates that claims need, and counts what admitted claims hold. An unused gate is dropped.

    Only rates need a running event loop. `reopened` is called when one lets the next claim start.
    """

    def __init__(self, settings: Capacity, reopened: Callable[[], None]) -> None:
        self._settings, self._reopened = settings, reopened
        self.pauses = Pauses()
        self._gates: dict[Hashable, Limit] = {}
        self._paused: dict[str, Limit] = {}
        """By queue. The server's pause closes them all."""
        self._paused_run = Gate(is_open=False)
        self.slots: dict[Hashable, SlotLimit] = {}

    def queue(self, queue: str) -> tuple[str, Queue]:
        name = configured_name(queue, self._settings.queues)
        return name, self._settings.queues.get(name, NO_QUEUE)

    def applies(self, queue: str, run_limit: int) -> bool:
        name, settings = self.queue(queue)
        by_key = name != queue and (settings.key_limit or settings.key_rate)
        return bool(run_limit or settings.limit or settings.rate or by_key)

    def has_rate(self, queue: str) -> bool:
        name, settings = self.queue(queue)
        return bool(settings.rate or (name != queue and settings.key_rate))

    def route(self, claim: Claim, ancestors: tuple[ActionId, ...]) -> Route:
        gates: list[Gate] = []
        if claim.kind.pause:
            gates.append(self._pause_gate(claim))
        gates += (*self._rates(claim), *self.capacities(claim), *self.capacities(claim, lasting=True))
        return [*(each.gates(ancestors) for each in self.slots_of(claim)), *((each,) for each in gates)]

    def leave(self, route: Route, ancestors: tuple[ActionId, ...]) -> None:
        """A claim with this route is no longer queued."""
        for gate, *loans in route:
            if loans and isinstance(gate, SlotLimit):
                gate.forget_loans(ancestors)
            if isinstance(gate, Limit):
                self.tidy(gate)

    def tidy(self, gate: Limit) -> None:
        if not gate.is_needed():
            indexes: tuple[dict[Any, Any], ...] = self._gates, self.slots, self._paused
            for gates in indexes:
                if gates.get(gate.name) is gate:
                    del gates[gate.name]

    def reason(self, claim: Claim, route: Route) -> str:
        """Of its first closed gate; empty if it has none."""
        if claim.kind.pause and (pause := self.pause_reason(claim)):
            return pause
        closed = (gates[0] for gates in route if not any(gate.is_open for gate in gates))
        return next((gate.reason for gate in closed if isinstance(gate, Limit)), "")

    # -- pauses ------------------------------------------------------------------------------------------------------

    def set_pauses(self, pauses: Pauses) -> set[str]:
        """Returns the runs whose claims need a new route."""
        changes, self.pauses = pauses.changes(self.pauses), pauses
        if any(not run for run, _ in changes):
            for queue, gate in self._paused.items():
                gate.set_open(not pauses.covering("", queue))
        return {run for run, _ in changes if run}

    def pause_reason(self, claim: Claim) -> str:
        return self.pauses.wait_reason(*self._scope(claim))

    def _scope(self, claim: Claim) -> tuple[str, str]:
        return ("", "") if claim.kind.serves is Serves.POOL else (claim.run, self.queue(claim.queue)[0])

    def _pause_gate(self, claim: Claim) -> Gate:
        run, queue = self._scope(claim)
        if self.pauses.has_run(run):
            return self._paused_run
        if queue not in self._paused:
            self._paused[queue] = Limit(queue, 0 if self.pauses.covering("", queue) else None)
        return self._paused[queue]

    # -- concurrency limits and capacities ---------------------------------------------------------------------------

    def slots_of(self, claim: Claim) -> Iterator[SlotLimit]:
        if not claim.kind.slots:
            return
        name, queue = self.queue(claim.queue)
        if claim.run_limit:
            yield self._slots(("run", claim.run), claim.run_limit, "its run has reached max_action_concurrency")
        if queue.key_limit and name != claim.queue:
            yield self._slots(("key", claim.queue), queue.key_limit, f"{_key(claim.queue, name)} has reached its limit")
        if queue.limit:
            yield self._slots(("queue", name), queue.limit, f"the queue {name!r} has reached its limit")

    def _slots(self, name: Hashable, size: int, reason: str) -> SlotLimit:
        if name not in self.slots:
            self.slots[name] = SlotLimit(name, size, f"{_NO_SLOT}{reason} ({size})")
        return self.slots[name]

    def capacities(self, claim: Claim, *, lasting: bool = False) -> list[Limit]:
        return [self.capacity(name) for name in dict.fromkeys(claim.lasting if lasting else claim.capacities)]

    def capacity(self, name: Hashable) -> Limit:
        if (key := ("capacity", name)) not in self._gates:
            self._gates[key] = Limit(key)
        return self._gates[key]

    def find(self, name: Hashable) -> Limit | None:
        return self._gates.get(("capacity", name))

    def set_capacity(self, name: Hashable, size: int | None, reason: str) -> None:
        gate = self.capacity(name)
        gate.size, gate.reason, gate.is_set = size, reason or "waiting for capacity", size is not None
        gate.add(0)
        self.tidy(gate)

    # -- rates -------------------------------------------------------------------------------------------------------

    def restart_rates(self) -> None:
        """An earlier server may just have started something, so each rate waits for one interval."""
        for name, queue in self._settings.queues.items():
            if queue.rate:
                self._close(self._pace(("rate", name), queue.rate, f"the queue {name!r}"))
            if queue.key_rate:
                self._close(self._pace(("key rates", name), queue.key_rate, f"each key of the queue {name!r}"))

    def started(self, claim: Claim) -> None:
        for gate in self._rates(claim, taken=True):
            self._close(gate, claim.token)

    def refund(self, claim: Claim) -> None:
        """The claim did not start after all."""
        for gate in self._rates(claim, taken=True):
            if gate.last == claim.token:
                self._open(gate)
            self.tidy(gate)

    def _rates(self, claim: Claim, *, taken: bool = False) -> Iterator[_Pace]:
        if not claim.kind.rate:
            return
        name, queue = self.queue(claim.queue)
        if queue.key_rate and name != claim.queue:
            yield self._pace(("key rate", claim.queue), queue.key_rate, _key(claim.queue, name))
            if not taken:
                yield self._pace(("key rates", name), queue.key_rate, f"each key of the queue {name!r}")
        if queue.rate:
            yield self._pace(("rate", name), queue.rate, f"the queue {name!r}")

    def _pace(self, name: Hashable, rate: Rate, owner: str) -> _Pace:
        gate = self._gates.get(name)
        if not isinstance(gate, _Pace):
            gate = self._gates[name] = _Pace(name, rate, owner)
        return gate

    def _close(self, gate: _Pace, token: str = "") -> None:
        def reopen() -> None:
            self._open(gate)
            self.tidy(gate)
            self._reopened()

        if gate.timer is not None:
            gate.timer.cancel()
        gate.last, gate.timer = token, asyncio.get_running_loop().call_later(gate.interval, reopen)
        gate.add(1 - gate.used)

    def _open(self, gate: _Pace) -> None:
        if gate.timer is not None:
            gate.timer.cancel()
        gate.last, gate.timer = "", None
        gate.add(-gate.used)


def pending_reason(limit: int) -> str:
    return f"waiting for earlier pods of its task to be scheduled: pending_pods is {limit}"


def _key(queue: str, name: str) -> str:
    return f"the key {queue[len(name) + 1 :]!r} of the queue {name!r}"
