"""Admission control: which queued claims may start now, and why the others wait.

An admitted claim is charged its CPUs, memory and GPUs. While it waits for child actions it is *blocked*: it keeps its
memory and GPUs, but frees its CPUs and its concurrency slot. Otherwise it is *active*. `Budget.admit` prevents both
deadlock (children need what their blocked parents hold) and starvation (small claims keep overtaking a large one).

GPUs are exclusive, except that a blocked task lends its own to work that it waits for. eviction.py frees the others.
"""

from __future__ import annotations

import sys
from collections import Counter
from collections.abc import Callable, Collection, Hashable, Iterable, Iterator, Sequence

import msgspec
from msgspec.structs import replace

from wingbeat.resources import ActionId
from wingbeat.scheduling.claims import NO_QUEUE as NO_QUEUE
from wingbeat.scheduling.claims import Admission as Admission
from wingbeat.scheduling.claims import Amount as Amount
from wingbeat.scheduling.claims import Capacity as Capacity
from wingbeat.scheduling.claims import Claim as Claim
from wingbeat.scheduling.claims import Queue as Queue
from wingbeat.scheduling.claims import Shortage as Shortage
from wingbeat.scheduling.fair_share import FairShare

OVER_BUDGET = "started over budget to avoid a deadlock with the actions that are waiting for it"
_HELD_BY_APPS = "; an app keeps its GPUs during a deployment, and for its minimum number of replicas"
_NO_SLOT = "waiting for a concurrency slot: "
_RESOURCES = ("cpus", "memory", "gpus")
_SLACK = 1e-9  # rounding in sums of fractional CPUs


class LaunchError(Exception):
    """The process can never start. `code` and `message` are shown to the task's author."""

    def __init__(self, code: str, message: str) -> None:
        super().__init__(message)
        self.code = code
        self.message = message


class _Allocation(msgspec.Struct):
    claim: Claim
    devices: tuple[str, ...]
    over_budget: bool = False
    starting: bool = False
    blocked: bool = False
    scheduled: bool = False


class Budget:
    def __init__(self, settings: Capacity) -> None:
        self.settings = settings
        self.startups = settings.startups or max(1, int(settings.cpus))
        self._order = FairShare()
        self._queued: dict[str, Claim] = {}
        self._by_shape: dict[Claim, dict[str, Claim]] = {}
        """The queued claims, grouped by `_shape`. Admission examines only the head of each group."""
        self._bodiless = 0
        """How many queued claims need no start-up slot."""
        self._allocations: dict[str, _Allocation] = {}
        self._evicted_for: set[str] = set()
        self.evictable: Callable[[Claim], Collection[str]] = lambda claim: ()
        """The tokens that can be stopped, now or after a time slice, to give a claim their GPUs."""
        self.awaits: Callable[[Claim, Claim], bool] = lambda blocked, queued: True
        """Whether the run of a blocked claim is, or may be waiting for, that of a queued one."""
        self.waits: Callable[[ActionId], bool] = lambda action: False
        """Whether an action has unfinished children. It then counts toward no concurrency limit, blocked or not."""
        self.paused: Callable[[Claim], str] = lambda claim: ""
        """The wait reason of a pausable claim that a pause covers."""

    def fit(self, claim: Claim) -> tuple[Claim, str]:
        """The claim with its CPUs capped at the capacity, and a note if they were. Raises LaunchError if it needs more
        memory or GPUs than its project can get."""
        if claim.memory > self.settings.memory:
            raise LaunchError(
                "ResourcesExceedMachine",
                f"It requests {size(claim.memory)} of memory, but this machine has {size(self.settings.memory)} for "
                "tasks. Lower the request in its resources, or run it on a bigger machine.",
            )
        if claim.gpus > self.settings.gpus:
            raise LaunchError(
                "ResourcesExceedMachine",
                f"It requests {_count(claim.gpus, 'GPU')}, but this machine has {self.settings.gpus or 'none'}. Lower "
                "the request in its resources, or run it on a machine with more GPUs.",
            )
        total = self.total(claim.project)
        if claim.memory > total.memory or claim.gpus > total.gpus:
            wanted, allowed = f"{size(claim.memory)} of memory", size(total.memory)
            if claim.gpus > total.gpus:
                wanted, allowed = _count(claim.gpus, "GPU"), str(total.gpus)
            raise LaunchError(
                "ResourcesExceedQuota",
                f"It requests {wanted}, but the quota of project {claim.project!r} is {allowed}. Lower the request in "
                "its resources, or ask an administrator to raise the setting `quotas`.",
            )
        if claim.cpus > (cpus := total.cpus):
            owner = "that this machine has" if cpus == self.settings.cpus else "of its project's quota"
            note = f"requested {_count(claim.cpus, 'CPU')}, capped at the {_count(cpus, 'CPU')} {owner}"
            return replace(claim, cpus=cpus), note
        return claim, ""

    def add(self, claim: Claim) -> None:
        """Queue a claim that `fit` has returned. Idempotent."""
        if claim.token not in self._allocations and claim.token not in self._queued:
            self._queued[claim.token] = claim
            priority = self.priority(claim.queue)
            if claim.urgent:  # In a rollout, the app's next replica is ahead of other urgent ones.
                priority = sys.maxsize + any(each.claim.run == claim.run for each in self._allocations.values())
            self._order.join(claim.token, claim.project, claim.user, claim.run, priority)
            self._by_shape.setdefault(_shape(claim), {})[claim.token] = claim
            self._bodiless += claim.bodiless

    def adopt(self, claim: Claim, devices: tuple[str, ...] = ()) -> None:
        """Charge for work that is already running, even if that exceeds the capacity."""
        self.remove(claim.token)
        cpus = min(claim.cpus, self.total(claim.project).cpus)
        self._allocations[claim.token] = _Allocation(replace(claim, cpus=cpus), devices)

    def remove(self, token: str) -> None:
        """Release an admitted claim, or cancel a queued one."""
        self._allocations.pop(token, None)
        if token in self._queued:
            claim = self._queued.pop(token)
            self._order.leave(token)
            self._evicted_for.discard(token)
            self._bodiless -= claim.bodiless
            shape = _shape(claim)
            del self._by_shape[shape][token]
            if not self._by_shape[shape]:
                del self._by_shape[shape]

    def ready(self, token: str) -> None:
        """Release its start-up slot, and stop counting it as pending."""
        if allocation := self._allocations.get(token):
            allocation.starting, allocation.scheduled = False, True

    def set_waiting(self, token: str, waiting: bool) -> None:
        """Mark it as blocked on its children, or as active again."""
        if token in self._allocations:
            self._allocations[token].blocked = waiting

    def may_admit(self) -> bool:
        """False if nothing is queued, or all of it waits for a start-up slot."""
        return bool(self._bodiless or (self._queued and self._starting() < self.startups))

    def admit(self) -> list[Admission]:
        """Dequeue every claim that may start now, in fair share order.

        - A claim that is paused, or at a limit of its run, queue or pending group, is skipped and delays no other.
        - A claim that does not fit is overtaken only by claims that need none of the resources it lacks. When nothing
          is active, any claim that fits may overtake, since the blocked ones may be waiting for it.
        - If no claim would fit even after all active work has finished, the deepest is admitted over budget to break
          the deadlock. At most one such claim is active at a time.
        - A claim that waits only for an eviction reserves what it needs. One whose GPUs are held by apps that cannot be
          evicted delays no other.

        A project's quota applies these rules to its claims first. Those that it holds back delay no other project.
        """
        admitted = []
        while self.may_admit() and (admission := self._next()):
            claim, devices = admission.claim, self._devices(admission.claim)
            self._order.served(claim.token)
            self.remove(claim.token)
            self._allocations[claim.token] = _Allocation(claim, devices, admission.over_budget, not claim.bodiless)
            admitted.append(replace(admission, devices=devices))
        return admitted

    def _next(self) -> Admission | None:
        may_start = self._starting() < self.startups
        slots = self._slots_in_use()
        heads = self._heads(lambda claim: (may_start or claim.bodiless) and not self._limit(claim, slots))
        if not heads:
            return None
        allocations = list(self._allocations.values())
        if not self.settings.quotas:
            return next(self._admissible(heads, allocations, self.total()), None)
        within_quota: dict[str, Admission] = {}
        for project in {claim.project for claim in heads}:
            own = [claim for claim in heads if claim.project == project]
            if (quota := self.settings.quota(project)) is not None:
                found = self._admissible(own, _of_project(allocations, project), quota)
            else:
                found = map(Admission, own)
            within_quota |= {each.claim.token: each for each in found}
        candidates = [claim for claim in heads if claim.token in within_quota]
        later = [claim for claim in heads if claim.token not in within_quota]
        chosen = next(self._admissible(candidates, allocations, self.total(), later), None)
        return within_quota[chosen.claim.token] if chosen and not chosen.over_budget else chosen

    def _admissible(
        self, heads: list[Claim], allocations: list[_Allocation], total: Amount, later: Sequence[Claim] = ()
    ) -> Iterator[Admission]:
        """The claims of which any one may start within `total`: the machine, or a project's quota. The `later` ones
        wait for their quota, and may unblock a parent once they have run."""
        used = _used(allocations)
        active = [x for x in allocations if not x.blocked and (x.claim.cpus or not x.claim.bodiless)]
        contended: set[str] = set()
        fitting = evicting = False
        for claim in heads:
            lacks = _lacks(claim, used, total)
            if "gpus" in lacks and self._held_by_apps(claim, allocations, total):
                continue
            # A replica that takes a free GPU delays no one, because it is evicted when the rest are free.
            behind = active and not (claim.service and claim.gpus) and any(getattr(claim, x) for x in contended)
            if not lacks and not behind:
                fitting = True
                yield Admission(claim)
            elif not contended.issuperset(lacks):
                self._order.hold(claim.token)  # It is first in line for a resource.
                contended.update(lacks)
            if not claim.gpus or not lacks or evicting:
                continue
            if self._eviction(claim, allocations, total):
                evicting = True
                used.add(claim)
                self._evicted_for.add(claim.token)
            elif (
                claim.token in self._evicted_for
                and self._has_gpus(claim, allocations, total)
                and not _lacks(claim, _used(active), total)
            ):
                # It lacks only what blocked claims hold. The evicted app would take its GPU back meanwhile.
                fitting = True
                yield Admission(claim, over_budget=True)
        if fitting or not heads or any(each.over_budget for each in active):
            return
        pinned = _pinned(allocations, active)
        if all(_lacks(claim, pinned, total) for claim in (*heads, *(later if active else ()))):
            possible = [x for x in heads if not x.gpus or (not evicting and self._has_gpus(x, allocations, total))]
            if possible:
                yield Admission(max(possible, key=lambda claim: claim.depth), over_budget=True)

    def _held_by_apps(self, claim: Claim, allocations: list[_Allocation], total: Amount) -> bool:
        evictable = self.evictable(claim)
        lasting = _used(x for x in allocations if x.claim.service and x.claim.token not in evictable)
        return lasting.gpus + claim.gpus > total.gpus

    def _exclusive(self, claim: Claim, allocations: Iterable[_Allocation]) -> list[_Allocation]:
        """Those that do not share their GPUs with `claim`, even in a deadlock."""
        evictable = self.evictable(claim)
        blocked = [x.claim for x in self._allocations.values() if x.blocked and x.claim.gpus and not x.claim.service]
        blocked = [each for each in blocked if each.token not in evictable]
        lenders = {each.token for each in blocked if self._waits_for(each, claim)}
        if lenders:  # Two parents may each hold a part of what the other's child needs.
            queued = self.gpu_claims()
            lenders |= {each.token for each in blocked if any(self._waits_for(each, other) for other in queued)}
        return [each for each in allocations if each.claim.token not in lenders]

    def _waits_for(self, blocked: Claim, queued: Claim) -> bool:
        if blocked.run == queued.run and not queued.shared:
            return blocked.depth < queued.depth
        return not queued.service and self.awaits(blocked, queued)

    def borrowers(self) -> set[str]:
        """The tokens of blocked claims that share a GPU with an active one."""
        in_use = {device for each in self._allocations.values() if not each.blocked for device in each.devices}
        return {token for token, each in self._allocations.items() if each.blocked and in_use & {*each.devices}}

    def _has_gpus(self, claim: Claim, allocations: list[_Allocation], total: Amount) -> bool:
        return _used(self._exclusive(claim, allocations)).gpus + claim.gpus <= total.gpus

    def _eviction(self, claim: Claim, allocations: list[_Allocation], total: Amount) -> Shortage | None:
        """None if the claim needs no eviction, or would still have to wait for running tasks after it."""
        if _lacks(claim, _used(each for each in allocations if not each.blocked), total):
            return None
        evictable = self.evictable(claim)
        candidates = {x.claim.token: x.claim.gpus for x in allocations if x.claim.token in evictable and x.claim.gpus}
        missing = _used(allocations).gpus + claim.gpus - total.gpus
        if missing > sum(candidates.values()) and not claim.service:  # It needs its parents' GPUs as well.
            missing -= _used(allocations).gpus - _used(self._exclusive(claim, allocations)).gpus
        return Shortage(claim, missing, candidates) if 0 < missing <= sum(candidates.values()) else None

    def gpu_claims(self) -> list[Claim]:
        """The queued claims for GPUs that are next in line, in order."""
        slots = self._slots_in_use()
        return self._heads(lambda claim: bool(claim.gpus) and not self._limit(claim, slots))

    def gpu_shortage(self) -> Shortage | None:
        """Of the first queued claim that an eviction would help: within its project's quota, then on the machine."""
        allocations = list(self._allocations.values())
        for claim in self.gpu_claims():
            own, quota = _of_project(allocations, claim.project), self.settings.quota(claim.project)
            if quota is not None and {"cpus", "gpus"} & {*_lacks(claim, _used(own), quota)}:
                if shortage := self._eviction(claim, own, quota):
                    return shortage
                if {"cpus", "gpus"} & {*_lacks(claim, _used(self._exclusive(claim, own)), quota)}:
                    continue
            if shortage := self._eviction(claim, allocations, self.total()):
                return shortage
        return None

    def spare_gpus(self, project: str) -> int:
        """Those that a project could take now, and that no claim waits for."""
        own = _used(_of_project(self._allocations.values(), project))
        free = min(self.settings.gpus - self.used().gpus, self.total(project).gpus - own.gpus)
        return 0 if self.gpu_claims() else max(free, 0)

    def is_queued(self, token: str) -> bool:
        return token in self._queued

    def is_admitted(self, token: str) -> bool:
        return token in self._allocations

    def is_held(self, token: str) -> bool:
        """Whether a pause or a limit keeps this queued claim from being admitted."""
        return bool(self._limit(self._queued[token], self._slots_in_use()))

    def _heads(self, keep: Callable[[Claim], bool] | None = None) -> list[Claim]:
        """The oldest claim of each shape, in fair share order."""
        heads = filter(keep, (next(iter(group.values())) for group in self._by_shape.values()))
        return sorted(heads, key=lambda claim: self._order.rank(claim.token))

    def _starting(self) -> int:
        return len([each for each in self._allocations.values() if each.starting])

    def _slots_in_use(self) -> Counter[tuple[str, Hashable]]:
        used: list[tuple[str, Hashable]] = []
        for each in self._allocations.values():
            claim = each.claim
            if claim.pending_group is not None and not each.scheduled:
                used.append(("pending", claim.pending_group))
            if not (each.blocked or claim.shared or (claim.action and self.waits(claim.action))):
                used += ("run", claim.run), ("queue", claim.queue)
        return Counter(used)

    def _limit(self, claim: Claim, slots: Counter[tuple[str, Hashable]]) -> str:
        """The wait reason of a claim that is paused or has reached a limit; otherwise empty."""
        if claim.pausable and (pause := self.paused(claim)):
            return pause
        if claim.shared:
            return ""
        if claim.run_limit and slots["run", claim.run] >= claim.run_limit:
            return f"{_NO_SLOT}its run has reached max_action_concurrency ({claim.run_limit})"
        limit = self.settings.queues.get(claim.queue, NO_QUEUE).limit
        if limit and slots["queue", claim.queue] >= limit:
            return f"{_NO_SLOT}the queue {claim.queue!r} has reached its limit ({limit})"
        if claim.pending_group is not None and 0 < self.settings.pending <= slots["pending", claim.pending_group]:
            return f"waiting for earlier pods of its task to be scheduled: pending_pods is {self.settings.pending}"
        return ""

    def _devices(self, claim: Claim) -> tuple[str, ...]:
        """Free ones, unless the claim is admitted over budget: then those of blocked tasks, its own run's first."""
        if not claim.gpus:
            return ()
        allocations = self._allocations.values()
        taken = {device for each in self._exclusive(claim, allocations) for device in each.devices}
        foreign = {device for each in allocations if each.claim.run != claim.run for device in each.devices}
        used = Counter(device for each in allocations for device in each.devices)
        devices = self.settings.devices or tuple(map(str, range(self.settings.gpus)))
        return tuple(sorted(devices, key=lambda x: (x in taken, x in foreign, used[x]))[: claim.gpus])

    def used(self, project: str = "") -> Amount:
        """By everything, or by `project`."""
        allocations = self._allocations.values()
        return _used(_of_project(allocations, project) if project else allocations)

    def holders(self) -> list[tuple[Claim, Amount]]:
        """For each run that holds resources, one of its claims and the sum of all."""
        by_run: dict[tuple[str, str], list[_Allocation]] = {}
        for each in self._allocations.values():
            by_run.setdefault((each.claim.project, each.claim.run), []).append(each)
        found = ((group[0].claim, _used(group)) for group in by_run.values())
        return [(claim, used) for claim, used in found if used != Amount()]

    def total(self, project: str = "") -> Amount:
        """The machine's resources, or what `project` can get of them."""
        machine = Amount(cpus=self.settings.cpus, memory=self.settings.memory, gpus=self.settings.gpus)
        if (quota := self.settings.quota(project)) is None:
            return machine
        return Amount(**{name: min(getattr(quota, name), getattr(machine, name)) for name in _RESOURCES})

    def _quota_shortages(self, claim: Claim) -> list[str]:
        if (quota := self.settings.quota(claim.project)) is None:
            return []
        own = _of_project(self._allocations.values(), claim.project)
        return [_shortage(resource, claim, own, quota) for resource in _lacks(claim, _used(own), quota)]

    def limits(self, queue: str, run_limit: int) -> bool:
        """Whether a concurrency limit applies."""
        return bool(run_limit or self.settings.queues.get(queue, NO_QUEUE).limit)

    def priority(self, queue: str) -> int:
        return self.settings.queues.get(queue, NO_QUEUE).priority

    def cpus_of(self, token: str) -> float:
        """The CPUs that an admitted claim is charged while it is active."""
        return self._allocations[token].claim.cpus if token in self._allocations else 0.0

    def behind_other_run(self, token: str, ignore: Callable[[str], bool]) -> bool:
        """Whether another run has a claim that lacks only CPUs and is ahead of this queued one."""
        rank, own = self._order.rank(token), self._queued[token]
        for group in self._by_shape.values():
            other = next((claim for claim in group.values() if not ignore(claim.token)), None)
            if other is None or other.run == own.run or self._order.rank(other.token) >= rank:
                continue
            if self._limit(other, self._slots_in_use()):
                continue
            lacks = set(_lacks(other, self.used(), self.total()))
            if (quota := self.settings.quota(other.project)) is not None:
                over_quota = _lacks(other, _used(_of_project(self._allocations.values(), other.project)), quota)
                if over_quota and other.project != own.project:
                    continue
                lacks.update(over_quota)
            if lacks == {"cpus"}:
                return True
        return False

    def reason(self, token: str) -> str:
        """For users: why a claim is still queued, or that it was admitted over budget. Otherwise empty."""
        if token not in self._queued:
            return OVER_BUDGET if token in self._allocations and self._allocations[token].over_budget else ""
        claim = self._queued[token]
        if limit := self._limit(claim, self._slots_in_use()):
            return limit
        if shortages := self._quota_shortages(claim):
            return "waiting for its project's quota: " + "; ".join(shortages)
        allocations, total = list(self._allocations.values()), self.total()
        if lacks := _lacks(claim, self.used(), total):
            text = "waiting for " + "; ".join(_shortage(resource, claim, allocations, total) for resource in lacks)
            return text + _HELD_BY_APPS * ("gpus" in lacks and self._held_by_apps(claim, allocations, total))
        if (starting := self._starting()) >= self.startups:
            return f"waiting for a start-up slot: {starting} of {self.startups} in use"
        head = self._heads()[0]
        if head.token == token:
            return "about to start"
        return f"queued behind {head.name if head.project == claim.project else 'an action of another project'}"


def _of_project(allocations: Iterable[_Allocation], project: str) -> list[_Allocation]:
    return [each for each in allocations if each.claim.project == project]


def _used(allocations: Iterable[_Allocation]) -> Amount:
    amount = Amount()
    for each in allocations:
        amount.add(each.claim, cpus=not each.blocked)
    return amount


def _lacks(claim: Claim, used: Amount, total: Amount) -> list[str]:
    needs = ((name, getattr(claim, name)) for name in _RESOURCES)
    return [name for name, need in needs if need and getattr(used, name) + need > getattr(total, name) + _SLACK]


def _pinned(allocations: list[_Allocation], active: list[_Allocation]) -> Amount:
    """What stays allocated after all active work finishes, along with the shallower claims that it may unblock."""
    deepest: dict[str, int] = {}
    for each in active:
        deepest[each.claim.run] = max(deepest.get(each.claim.run, 0), each.claim.depth)
    return _used(each for each in allocations if each.blocked and each.claim.depth >= deepest.get(each.claim.run, 0))


def _shortage(resource: str, claim: Claim, allocations: list[_Allocation], capacity: Amount) -> str:
    need, taken, total = (getattr(each, resource) for each in (claim, _used(allocations), capacity))
    if resource == "memory":
        text = f"{size(need)} of memory: {size(taken)} of {size(total)} in use"
    else:
        text = f"{_count(need, 'CPU' if resource == 'cpus' else 'GPU')}: {taken:g} of {total:g} in use"
    charged = (each.claim for each in allocations if not (resource == "cpus" and each.blocked))
    holders = [other for other in charged if getattr(other, resource)]
    names = [other.name for other in holders if other.project == claim.project]
    parts = (
        ", ".join(names[:3]),
        f"{len(names) - 3} more" if len(names) > 3 else "",
        "other projects" if len(holders) > len(names) else "",
    )
    return f"{text} by {' and '.join(filter(None, parts))}" if holders else text


def _shape(claim: Claim) -> Claim:
    """The claim without its identity. Claims of one shape are admissible under the same conditions."""
    return replace(claim, token="", name="", action=None)


def _count(value: float, unit: str) -> str:
    return f"{value:g} {unit}" + ("" if value == 1 else "s")


def size(value: int) -> str:
    """A number of bytes, for messages."""
    for unit, factor in (("TiB", 1 << 40), ("GiB", 1 << 30), ("MiB", 1 << 20), ("KiB", 1 << 10)):
        if value >= factor:
            return f"{value / factor:.4g} {unit}"
    return f"{value} bytes"
