"""The budget of this computer: who may start now, and in words what the others wait for. Pure; knows no clock.

Charged are the CPUs, memory and GPUs that a process asked for, while it runs. A process that *waits* for its children
holds its memory and GPUs, but no CPU. Two things could stop everything for good, and neither may:
children that wait for what their waiting parents hold, and a big request at the head of the queue that nothing ahead
of it will ever make room for. Hence the rules of `admit`.
"""

from __future__ import annotations

import os
from collections import Counter
from collections.abc import Callable

import msgspec

from wingbeat.machine import cgroups, gpus
from wingbeat.machine.line import Line, Place
from wingbeat.machine.protocol import LaunchError

_SLACK = 1e-9  # sums of fractions of a CPU


class Queue(msgspec.Struct, frozen=True):
    """A named queue."""

    limit: int = 0
    """Processes of it that may be active at once; 0: any number."""
    priority: int = 0
    """Those of a higher one go first."""


NO_QUEUE = Queue()


class BudgetSettings(msgspec.Struct, frozen=True, kw_only=True):
    """How much of the computer the tasks may have."""

    cpus: float
    memory: int
    """Bytes."""
    gpus: int = 0
    startups: int = 0
    """How many may be starting at once; 0 means as many as CPUs, at least 1. A start-up that gets too little CPU
    fails the SDK's own check of 5 s."""
    queues: dict[str, Queue] = {}
    devices: tuple[str, ...] = ()
    """The GPUs as CUDA names them; empty: by their numbers."""

    @classmethod
    def of_this_computer(cls) -> BudgetSettings:
        """All that this process may use: the hardware, less what its cgroups and its Slurm allocation withhold."""
        cores = len(os.sched_getaffinity(0)) if hasattr(os, "sched_getaffinity") else os.cpu_count() or 1
        physical = os.sysconf("SC_PAGE_SIZE") * os.sysconf("SC_PHYS_PAGES")
        job_cpus = _slurm("CPUS_ON_NODE")
        job_memory = (_slurm("MEM_PER_NODE") or _slurm("MEM_PER_CPU") * job_cpus) << 20
        devices = gpus.visible()
        return cls(
            cpus=float(min(cores, job_cpus or cores, *cgroups.cpu_limits())),
            memory=min(physical, job_memory or physical, *cgroups.memory_limits()),
            gpus=len(devices),
            devices=devices,
        )


def _slurm(name: str) -> int:
    """A figure of the job's allocation, or 0. Not every site enforces allocations with cgroups."""
    value = os.environ.get(f"SLURM_{name}", "")
    return int(value) if value.isdecimal() else 0


class Claim(msgspec.Struct, frozen=True, kw_only=True):
    """What one process asks for."""

    token: str
    name: str
    """For people: the run and action it belongs to."""
    run: str
    """The run, with its project and domain: a deeper process of the same run may be what a waiting one waits for."""
    cpus: float
    memory: int
    gpus: int = 0
    depth: int = 0
    queue: str = ""
    run_limit: int = 0
    """Processes of its run that may be active at once; 0: any number."""
    bodiless: bool = False
    """No process comes of it: it takes a turn within the limits of its run and queue, or reserves CPUs."""
    shared: bool = False
    """It runs actions that take turns of their own, and so counts for no run and no queue."""


class _Held(msgspec.Struct, kw_only=True):
    claim: Claim
    waiting: bool = False
    starting: bool = True
    over: bool = False
    devices: tuple[str, ...] = ()


class Amount(msgspec.Struct, kw_only=True):
    cpus: float = 0.0
    memory: int = 0
    gpus: int = 0

    def add(self, claim: Claim, *, cpus: bool = True) -> None:
        self.cpus += claim.cpus if cpus else 0.0
        self.memory += claim.memory
        self.gpus += claim.gpus


class Admission(msgspec.Struct, frozen=True):
    claim: Claim
    over_budget: bool = False
    devices: tuple[str, ...] = ()
    """The GPUs that are its own."""


_Group = tuple[str, str]
_Kind = tuple[float, int, int, int, str, str, int, bool, bool]


def _kind(claim: Claim) -> _Kind:
    """All of a claim that decides whether it may start."""
    what = (claim.cpus, claim.memory, claim.gpus, claim.depth)
    return (*what, claim.run, claim.queue, claim.run_limit, claim.bodiless, claim.shared)


class Budget:
    def __init__(self, settings: BudgetSettings) -> None:
        self.settings = settings
        self.startups = settings.startups or max(1, int(settings.cpus))
        self._queue: dict[str, Claim] = {}
        self._alike: dict[_Kind, dict[str, Claim]] = {}
        """The queue again, by what is asked for: of those alike only the first needs a look."""
        self._places: dict[str, Place] = {}
        """Of each in the queue the place in it; the lowest is first."""
        self._line = Line()
        self._bodiless = 0
        """How many in the queue are no processes, and so need no start-up."""
        self._held: dict[str, _Held] = {}

    # - what happens -

    def fit(self, claim: Claim) -> tuple[Claim, str]:
        """The claim as it will be charged, and a note when that is less than was asked for.

        More CPUs than there are is no reason not to run, only slower; more memory or GPUs than there are can never
        work: LaunchError."""
        if claim.memory > self.settings.memory:
            raise LaunchError(
                "ResourcesExceedMachine",
                f"It requests {size(claim.memory)} of memory, but this machine has {size(self.settings.memory)} for "
                "tasks. Lower the request in its resources, or run it on a bigger machine.",
            )
        if claim.gpus > self.settings.gpus:
            raise LaunchError(
                "ResourcesExceedMachine",
                f"It requests {_gpus(claim.gpus)}, but this machine has {self.settings.gpus or 'none'}. Lower the "
                "request in its resources, or run it on a machine with more GPUs.",
            )
        if claim.cpus > self.settings.cpus:
            note = f"requested {_cpus(claim.cpus)}, capped at the {_cpus(self.settings.cpus)} that this machine has"
            return msgspec.structs.replace(claim, cpus=self.settings.cpus), note
        return claim, ""

    def limits(self, queue: str, run_limit: int) -> bool:
        """Whether anything but the computer itself limits how many are active."""
        return bool(run_limit or self.settings.queues.get(queue, NO_QUEUE).limit)

    def priority(self, queue: str) -> int:
        return self.settings.queues.get(queue, NO_QUEUE).priority

    def cpus_of(self, token: str) -> float:
        """The CPUs that an admitted process is charged while it is active."""
        return self._held[token].claim.cpus if token in self._held else 0.0

    def behind_other_run(self, token: str, ignore: Callable[[str], bool]) -> bool:
        """Whether another run has a claim that lacks only CPUs and is ahead of this queued one."""
        run, place = self._queue[token].run, self._places[token]
        for alike in self._alike.values():
            other = next((claim for claim in alike.values() if not ignore(claim.token)), None)
            if other is None or other.run == run or self._places[other.token] > place:
                continue
            if self._lacks(other, self.used()) == {"cpus"} and not self._limit(other, self._active()):
                return True
        return False

    def add(self, claim: Claim) -> None:
        """Queue a claim that `fit` has returned."""
        if claim.token not in self._held and claim.token not in self._queue:
            self._queue[claim.token] = claim
            self._bodiless += claim.bodiless
            self._places[claim.token] = self._line.join(claim.run, self.priority(claim.queue))
            self._alike.setdefault(_kind(claim), {})[claim.token] = claim

    def _leave(self, token: str) -> None:
        """Take it out of the queue, if it is there."""
        claim = self._queue.pop(token, None)
        if claim is not None:
            self._bodiless -= claim.bodiless
            self._line.leave(claim.run)
            del self._places[token]
            alike = self._alike[_kind(claim)]
            del alike[token]
            if not alike:
                del self._alike[_kind(claim)]

    def adopt(self, claim: Claim, devices: tuple[str, ...] = ()) -> None:
        """Charge a process that runs already, whatever that makes of the sums."""
        self._leave(claim.token)
        cpus = min(claim.cpus, self.settings.cpus)
        self._held[claim.token] = _Held(
            claim=msgspec.structs.replace(claim, cpus=cpus), starting=False, devices=devices
        )

    def remove(self, token: str) -> None:
        """It has ended, or no longer wants to start."""
        self._leave(token)
        self._held.pop(token, None)

    def ready(self, token: str) -> None:
        """Its start-up is over."""
        if token in self._held:
            self._held[token].starting = False

    def set_waiting(self, token: str, waiting: bool) -> None:
        if token in self._held:
            self._held[token].waiting = waiting

    # - who may start -

    def admit(self) -> list[Admission]:
        """Take from the queue what may start now: by priority, then the runs in turn, each in the order of arrival.

        - What would pass the limit of its run or queue is as if it were not there: it keeps nobody waiting.
        - What does not fit is passed over by later ones that need nothing of what it lacks, so that it is not
          starved by a stream of small ones. That holds only while something is active, since otherwise what it
          waits for may itself be waiting for one of these.
        - If no end of what is active could let any candidate start, the deepest is admitted over budget: it is
          what the others wait for. One at a time.
        """
        admitted: list[Admission] = []
        while True:
            full = len([held for held in self._held.values() if held.starting]) >= self.startups
            if full and not self._bodiless:
                break
            admission = self._next(bodiless=full)
            if admission is None:
                break
            claim = admission.claim
            self._line.served(self._places[claim.token])
            self._leave(claim.token)
            devices = self._free_devices(claim.gpus)
            self._held[claim.token] = _Held(
                claim=claim, starting=not claim.bodiless, over=admission.over_budget, devices=devices
            )
            admitted.append(msgspec.structs.replace(admission, devices=devices))
        return admitted

    def _free_devices(self, count: int) -> tuple[str, ...]:
        """The least used ones: over budget, some have to be shared."""
        used = Counter(device for held in self._held.values() for device in held.devices)
        devices = self.settings.devices or tuple(map(str, range(self.settings.gpus)))
        return tuple(sorted(devices, key=lambda device: used[device])[:count])

    def _next(self, *, bodiless: bool) -> Admission | None:
        if not self._queue:
            return None
        used = self.used()
        active = [
            held for held in self._held.values() if not held.waiting and (held.claim.cpus or not held.claim.bodiless)
        ]
        blocked: set[str] = set()
        running = self._active()
        candidates = [claim for claim in self._firsts() if claim.bodiless or not bodiless]
        firsts = [claim for claim in candidates if not self._limit(claim, running)]
        if not firsts:
            return None  # what is active will end, and make room within the limits
        for claim in firsts:
            lacks = self._lacks(claim, used)
            if not lacks and not (active and blocked & _needs(claim)):
                return Admission(claim)
            blocked |= lacks
        if any(held.over for held in active):
            return None
        stuck = self._cannot_be_freed(active)
        if any(not self._lacks(claim, stuck) for claim in firsts):
            return None
        return Admission(max(firsts, key=lambda claim: claim.depth), over_budget=True)

    def _firsts(self) -> list[Claim]:
        """Of each kind of claim the one that came first, in the order in which they came. Any other one of the kind
        lacks what this one lacks, and is held up by what holds this one up."""
        firsts = [next(iter(alike.values())) for alike in self._alike.values()]
        if len(firsts) > 1:
            firsts.sort(key=lambda claim: self._places[claim.token])
        return firsts

    def _active(self) -> Counter[_Group]:
        """How many of each run and queue are active. Those that wait for their children do not count: the children
        could never start."""
        active = [held.claim for held in self._held.values() if not held.waiting and not held.claim.shared]
        return Counter(group for claim in active for group in (("run", claim.run), ("queue", claim.queue)))

    def _limit(self, claim: Claim, active: Counter[_Group]) -> str:
        """In words, the limit that keeps it from starting, whatever room there is."""
        if claim.shared:
            return ""
        if claim.run_limit and active["run", claim.run] >= claim.run_limit:
            return f"its run has reached max_action_concurrency ({claim.run_limit})"
        limit = self.settings.queues.get(claim.queue, NO_QUEUE).limit
        if limit and active["queue", claim.queue] >= limit:
            return f"the queue {claim.queue!r} has reached its limit ({limit})"
        return ""

    def _cannot_be_freed(self, active: list[_Held]) -> Amount:
        """What stays charged even if all that is active ends, and with it those waiting ones that may wait for it:
        shallower ones of the same run."""
        deepest: dict[str, int] = {}
        for held in active:
            deepest[held.claim.run] = max(deepest.get(held.claim.run, 0), held.claim.depth)
        amount = Amount()
        for held in self._held.values():
            if held.waiting and held.claim.depth >= deepest.get(held.claim.run, 0):
                amount.add(held.claim, cpus=False)
        return amount

    def _lacks(self, claim: Claim, used: Amount) -> set[str]:
        lacks = set()
        if claim.cpus and used.cpus + claim.cpus > self.settings.cpus + _SLACK:
            lacks.add("cpus")
        if claim.memory and used.memory + claim.memory > self.settings.memory:
            lacks.add("memory")
        if claim.gpus and used.gpus + claim.gpus > self.settings.gpus:
            lacks.add("gpus")
        return lacks

    def used(self) -> Amount:
        amount = Amount()
        for held in self._held.values():
            amount.add(held.claim, cpus=not held.waiting)
        return amount

    # - in words -

    def reason(self, token: str) -> str:
        """Why a queued process does not start yet; why a running one was let in over budget; else empty."""
        if token in self._held:
            if self._held[token].over:
                return "started over budget to avoid a deadlock with the actions that are waiting for it"
            return ""
        claim = self._queue.get(token)
        if claim is None:
            return ""
        if limit := self._limit(claim, self._active()):
            return f"waiting for a concurrency slot: {limit}"
        used = self.used()
        lacks = self._lacks(claim, used)
        parts = []
        if "cpus" in lacks:
            parts.append(f"{_cpus(claim.cpus)}: {used.cpus:g} of {self.settings.cpus:g} in use{self._by('cpus')}")
        if "memory" in lacks:
            total = size(self.settings.memory)
            parts.append(f"{size(claim.memory)} of memory: {size(used.memory)} of {total} in use{self._by('memory')}")
        if "gpus" in lacks:
            parts.append(f"{_gpus(claim.gpus)}: {used.gpus} of {self.settings.gpus} in use{self._by('gpus')}")
        if parts:
            return "waiting for " + "; ".join(parts)
        starting = len([held for held in self._held.values() if held.starting])
        if starting >= self.startups:
            return f"waiting for a start-up slot: {starting} of {self.startups} in use"
        first = self._firsts()[0]
        return f"queued behind {first.name}" if first.token != token else "about to start"

    def _by(self, what: str) -> str:
        names = [
            held.claim.name
            for held in self._held.values()
            if getattr(held.claim, what) and not (what == "cpus" and held.waiting)
        ]
        if not names:
            return ""
        more = f" and {len(names) - 3} more" if len(names) > 3 else ""
        return " by " + ", ".join(names[:3]) + more


def _needs(claim: Claim) -> set[str]:
    return {what for what in ("cpus", "memory", "gpus") if getattr(claim, what)}


def _cpus(value: float) -> str:
    return f"{value:g} CPU" + ("" if value == 1 else "s")


def _gpus(value: int) -> str:
    return f"{value} GPU" + ("" if value == 1 else "s")


def size(value: int) -> str:
    """Bytes for people."""
    for unit, factor in (("TiB", 1 << 40), ("GiB", 1 << 30), ("MiB", 1 << 20), ("KiB", 1 << 10)):
        if value >= factor:
            return f"{value / factor:.4g} {unit}"
    return f"{value} bytes"
