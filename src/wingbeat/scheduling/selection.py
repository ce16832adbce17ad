"""Which queued claim gets resources next, and whose GPUs it may borrow or take."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Collection, Iterable
from functools import cached_property

from msgspec.structs import replace

from wingbeat.scheduling.claim import Admission, Amount, Claim, Serves, Shortage
from wingbeat.scheduling.order import Lane
from wingbeat.scheduling.usage import Allocation, Usage, lacks, used_by


class Gpus:
    """GPUs are exclusive, except that a blocked task lends its own to work that it waits for."""

    def __init__(
        self,
        machine: Usage,
        evictable: Callable[[Claim], Collection[str]],
        awaits: Callable[[Claim, Claim], bool],
        queued: Callable[[], Iterable[Claim]],
    ) -> None:
        self._machine, self._evictable, self._awaits, self._queued = machine, evictable, awaits, queued
        self.evicted_for: set[str] = set()

    def lenders(self) -> list[Claim]:
        return [x.claim for x in self._machine.with_gpus.values() if x.blocked and not _is_app(x.claim)]

    def held_by_apps(self, claim: Claim, usage: Usage, total: Amount) -> bool:
        evictable = self._evictable(claim)
        lasting = used_by(x for x in usage.with_gpus.values() if _is_app(x.claim) and x.claim.token not in evictable)
        return lasting.gpus + claim.gpus > total.gpus

    def exclusive(self, claim: Claim, usage: Usage) -> list[Allocation]:
        """The holders that do not share their GPUs with `claim`, even in a deadlock."""
        evictable = self._evictable(claim)
        blocked = [each for each in self.lenders() if each.token not in evictable]
        lenders = {each.token for each in blocked if self._waits_for(each, claim)}
        if lenders:  # Two parents may each hold a part of what the other's child needs.
            queued = list(self._queued())
            lenders |= {each.token for each in blocked if any(self._waits_for(each, other) for other in queued)}
        return [each for each in usage.with_gpus.values() if each.claim.token not in lenders]

    def _waits_for(self, blocked: Claim, queued: Claim) -> bool:
        if blocked.run == queued.run and queued.kind.serves is not Serves.POOL:
            return blocked.depth < queued.depth
        return not _is_app(queued) and self._awaits(blocked, queued)

    def suffice(self, claim: Claim, usage: Usage, total: Amount) -> bool:
        return used_by(self.exclusive(claim, usage)).gpus + claim.gpus <= total.gpus

    def eviction(self, claim: Claim, usage: Usage, total: Amount) -> Shortage | None:
        """None if the claim needs no eviction, or would still have to wait for running tasks after it."""
        if lacks(claim, usage.unblocked(), total):
            return None
        evictable = self._evictable(claim)
        candidates = {token: each.claim.gpus for token, each in usage.with_gpus.items() if token in evictable}
        missing = usage.used.gpus + claim.gpus - total.gpus
        if missing > sum(candidates.values()) and not _is_app(claim):  # It needs its parents' GPUs as well.
            missing -= usage.used.gpus - used_by(self.exclusive(claim, usage)).gpus
        return Shortage(claim, missing, candidates) if 0 < missing <= sum(candidates.values()) else None

    def devices(self, claim: Claim, devices: Iterable[str]) -> tuple[str, ...]:
        """Free ones, unless the claim is admitted over budget: then those of blocked tasks, its own run's first."""
        holders = self._machine.with_gpus.values()
        taken = {device for each in self.exclusive(claim, self._machine) for device in each.devices}
        foreign = {device for each in holders if each.claim.run != claim.run for device in each.devices}
        used = Counter(device for each in holders for device in each.devices)
        return tuple(sorted(devices, key=lambda x: (x in taken, x in foreign, used[x]))[: claim.gpus])

    def borrowers(self) -> set[str]:
        holders = self._machine.with_gpus
        in_use = {device for each in holders.values() if not each.blocked for device in each.devices}
        return {token for token, each in holders.items() if each.blocked and in_use & {*each.devices}}


class Scan:
    """One pass over queued claims in their order, within the machine or a project's quota. See `Budget.admit`.

    It remembers what earlier claims lack, so that later ones do not overtake them, and whether any claim so far could
    start without exceeding the budget.
    """

    def __init__(self, usage: Usage, total: Amount, gpus: Gpus) -> None:
        self._usage, self._total, self._gpus = usage, total, gpus
        self._used = usage.used
        self._contended: set[str] = set()
        self._evicting = False
        self._stuck: list[Claim] = []
        self.deadlocked = not usage.over_budget
        """No claim so far would fit, even after all active work has finished."""
        self.first_in_line: list[str] = []
        """The tokens of the claims that are the first to lack a resource."""

    def excludes(self, lane: Lane) -> bool:
        """Whether no further claim of the lane can change the outcome."""
        if self.deadlocked or not self._usage.active or self._contended.isdisjoint(lane.needs):
            return False
        return "gpus" not in lane.needs or not (lane.app or self._usage.kept.gpus or self._gpus.evicted_for)

    def note(self, claim: Claim) -> None:
        """Take in a claim that waits for something else first, and may unblock a parent once it has run."""
        if self.deadlocked and not (lacks(claim, self._usage.kept, self._total) and self._lacks_pinned(claim)):
            self.deadlocked = False

    def _lacks_pinned(self, claim: Claim) -> bool:
        return bool(lacks(claim, self._pinned, self._total))

    @cached_property
    def _pinned(self) -> Amount:
        return self._usage.pinned()

    def consider(self, claim: Claim) -> Admission | None:
        usage, total, gpus = self._usage, self._total, self._gpus
        self.note(claim)
        if self.deadlocked:
            self._stuck.append(claim)
        lacking = lacks(claim, self._used, total)
        if "gpus" in lacking and gpus.held_by_apps(claim, usage, total):
            return None
        # A replica that takes a free GPU delays no one, because it is evicted when the rest are free.
        may_overtake = _is_app(claim) and claim.gpus
        behind = usage.active and not may_overtake and any(getattr(claim, x) for x in self._contended)
        if not lacking and not behind:
            return Admission(claim)
        if not self._contended.issuperset(lacking):
            self.first_in_line.append(claim.token)
            self._contended.update(lacking)
        if not claim.gpus or not lacking or self._evicting:
            return None
        if gpus.eviction(claim, usage, total):
            self._evicting, self._used = True, replace(self._used)
            self._used.add(claim)
            gpus.evicted_for.add(claim.token)
        elif (
            claim.token in gpus.evicted_for
            and gpus.suffice(claim, usage, total)
            and not lacks(claim, usage.unblocked(), total)
        ):
            # It lacks only what blocked claims hold. The evicted app would take its GPU back meanwhile.
            self.deadlocked = False
            return Admission(claim, over_budget=True)
        return None

    def rescue(self) -> Admission | None:
        """After the last claim: the one to admit over budget, if there is a deadlock."""
        if not self.deadlocked:
            return None
        usage, total, gpus = self._usage, self._total, self._gpus
        possible = [x for x in self._stuck if not x.gpus or (not self._evicting and gpus.suffice(x, usage, total))]
        return Admission(max(possible, key=lambda claim: claim.depth), over_budget=True) if possible else None


def _is_app(claim: Claim) -> bool:
    return claim.kind.serves is Serves.APP
