"""Which actions run in which warm process of a reusable environment, and how many processes there are. Pure: the clock
comes in, in seconds, and names of launches go out.

The rules are those of the SDK's `flyte.ReusePolicy`, and two of our own, since its contract would let work stand still:
- Where every place is taken by an action that waits for its children, and some wait for a place, there is one process
  more than the policy says.
- Actions whose process crashed under several of them start again alone, so that only the one to blame fails.
"""

from __future__ import annotations

import hashlib
import heapq
import json
import math
from collections.abc import Sequence
from functools import lru_cache

import msgspec
from flyteidl2.core.tasks_pb2 import TaskTemplate

from wingbeat.execution import TaskExecutionContext
from wingbeat.execution.fields import newer_text
from wingbeat.machine.protocol import DRAINING_AFTER, EXPIRING_AFTER
from wingbeat.plugins.common.defaults import ANNOTATION_TASK_DEFAULTS
from wingbeat.resources import RunId
from wingbeat.resources.grants import ANNOTATION_DATA_GRANT
from wingbeat.scheduling.fair_queue import FairQueue as Line
from wingbeat.scheduling.fair_queue import Position as Place


class Policy(msgspec.Struct, frozen=True, kw_only=True):
    name: str
    """Of the environment, for people."""
    min_replicas: int = 1
    max_replicas: int = 1
    concurrency: int = 1
    """Actions at a time in one process."""
    idle_ttl: float = 30.0
    """Seconds without any action after which all processes end."""
    scaledown_ttl: float = 30.0
    """Seconds that one process beyond the least number stays without an action."""


class Environment(msgspec.Struct, frozen=True, kw_only=True):
    policy: Policy
    key: str
    """The same for actions that may share a process: of one version of one environment (the SDK's own digest of its
    image, code, resources and secrets), in one project and domain, with the same variables of the run."""


def environment_of(context: TaskExecutionContext) -> Environment:
    """What the template of an `actor` task says of where it may run."""
    return _environment(
        context.action.spec.task_template,
        context.id.run_id,
        tuple(sorted(context.environment.items())),
        context.action.metadata.annotations.get(ANNOTATION_TASK_DEFAULTS, ""),
        context.action.metadata.annotations.get(ANNOTATION_DATA_GRANT, ""),
        context.memory_raises,
    )


@lru_cache(maxsize=512)
def _environment(
    data: bytes, run: RunId, variables: tuple[tuple[str, str], ...], defaults: str, grant: str, memory_raises: int
) -> Environment:
    """Remembered, as a fan-out asks for the same thing thousands of times."""
    template = TaskTemplate.FromString(data)
    said, custom = template.reuse_policy, dict(template.custom.items())
    policy = Policy(
        name=custom.get("name") or template.id.name.split(".")[0],
        min_replicas=said.min_replicas,
        max_replicas=max(said.max_replicas, said.min_replicas, 1),
        concurrency=max(said.concurrency, 1),
        idle_ttl=said.idle_ttl.ToTimedelta().total_seconds() or 30.0,
        scaledown_ttl=said.scaledown_ttl.ToTimedelta().total_seconds() or 30.0,
    )
    version = custom.get("version") or template.id.version
    parts = [run.org, run.project, run.domain, policy.name, version, variables]
    if defaults:  # Workers that were started under other project settings are not reused.
        parts.append(defaults)
    if grant:  # A worker's mounts are fixed.
        parts.append(grant)
    if memory_raises:  # So is its memory limit.
        parts.append(["memory", memory_raises])
    if any(named := [newer_text(said, "name"), newer_text(said, "version")]):
        parts.append(named)
    if said.scope == said.RUN:
        parts.append(run.run)
    return Environment(policy=policy, key=hashlib.sha256(json.dumps(parts).encode()).hexdigest()[:16])


class Replica(msgspec.Struct, kw_only=True):
    token: str
    ready: bool = False
    runs: set[str] = msgspec.field(default_factory=set)
    idle_since: float = 0.0
    reserved: bool = False
    """For the one action that is in it."""
    queued: bool = False
    """It waits in another scheduler's queue, which may take hours."""
    lifetime: tuple[float, float] | None = None
    """When it started and when its host will terminate it."""
    expiring: bool = False
    """It is due for a successor, and no longer counts toward the policy's replicas."""
    draining: bool = False
    """It takes no more actions, and ends after its last."""


class Pool:
    """The processes of one environment and who is in them. Actions go by the tokens of their launches."""

    def __init__(self, policy: Policy) -> None:
        self.policy = policy
        self.replicas: dict[str, Replica] = {}
        self.capacity = 0
        """How many of its processes the machine has memory and GPUs for; 0 when unknown."""
        self.waiting: dict[str, tuple[Place, str]] = {}
        """The queue position and the run of each action that has no place yet."""
        self._line = Line()
        self.suspects: set[str] = set()
        """They were in a process that crashed, with others, and run alone until it is known who did it."""
        self.parents: set[str] = set()
        """They wait for their children."""

    # - places -

    def candidates(self, token: str, run: str = "", priority: int = 0) -> list[Replica]:
        """Queue an action and return the processes with a slot for it: by priority, then runs in turn."""
        if token not in self.waiting:
            self.waiting[token] = (self._line.join(run, priority), run)
        if token in self.suspects:
            return [replica for replica in self._open() if not replica.runs]
        return self._open() if token in self.next() else []

    def assign(self, token: str, among: Sequence[Replica] = ()) -> str:
        """A place for an action: the launch it may run in. Empty when it has to wait; it is remembered then.
        `among` narrows the choice to some of its `candidates`."""
        found = min(among or self.candidates(token), key=lambda replica: len(replica.runs), default=None)
        if found is None:
            return ""
        self._line.served(self.waiting[token][0])
        self.take(token, found.token)
        found.reserved = token in self.suspects
        return found.token

    def take(self, token: str, replica: str) -> None:
        self._dequeue(token)
        self.replicas[replica].runs.add(token)

    def leave(self, token: str, now: float) -> None:
        """It has ended, or no longer wants a place."""
        self._dequeue(token)
        self.parents.discard(token)
        for replica in self.replicas.values():
            if token in replica.runs:
                replica.runs.discard(token)
                replica.reserved = False
                if not replica.runs:
                    replica.idle_since = now

    def _dequeue(self, token: str) -> None:
        if entry := self.waiting.pop(token, None):
            self._line.leave(entry[1])

    def busy(self, replica: Replica) -> bool:
        """Whether it has an action that is not waiting for children."""
        return not replica.runs <= self.parents

    def free_in_busy(self) -> int:
        """Free places that need no further CPUs."""
        return sum(self.policy.concurrency - len(replica.runs) for replica in self._open() if self.busy(replica))

    def free(self) -> int:
        """Places that can be taken at once."""
        return sum(self.policy.concurrency - len(replica.runs) for replica in self._open())

    def _open(self) -> list[Replica]:
        return [
            replica
            for replica in self.replicas.values()
            if replica.ready
            and not (replica.reserved or replica.draining)
            and len(replica.runs) < self.policy.concurrency
        ]

    def next(self) -> list[str]:
        """Those that wait and could be given a place now."""
        return heapq.nsmallest(self.free(), self.waiting, key=self.waiting.__getitem__)

    # - processes -

    def age(self, now: float) -> None:
        """Mark the processes that are close to the end of their lifetime."""
        for replica in self.replicas.values():
            if replica.lifetime is not None:
                start, end = replica.lifetime
                replica.expiring |= now >= start + EXPIRING_AFTER * (end - start)
                replica.draining |= now >= start + DRAINING_AFTER * (end - start)

    def hand_over(self) -> None:
        """A new process is ready, and succeeds the oldest that is expiring."""
        if old := next((each for each in self.replicas.values() if each.expiring and not each.draining), None):
            old.draining = True

    def needs_successor(self) -> bool:
        return any(replica.expiring for replica in self.replicas.values()) and self.lacking() > 0

    def lacking(self) -> int:
        """How many processes to start now."""
        there = sum(not replica.expiring for replica in self.replicas.values())
        running = sum(len(replica.runs) for replica in self.replicas.values())
        demand = math.ceil((running + len(self.waiting)) / self.policy.concurrency)
        wanted = min(max(demand, self.policy.min_replicas), self.policy.max_replicas)
        wanted = min(wanted, self.capacity or wanted)
        if there < wanted:
            return wanted - there
        if not self.waiting or any(not replica.ready for replica in self.replicas.values()):
            return 0
        stuck = all(replica.runs <= self.parents for replica in self.replicas.values()) and not self.free()
        alone = bool(self.suspects & self.waiting.keys()) and all(replica.runs for replica in self.replicas.values())
        return int(stuck or alone)

    def surplus(self, now: float) -> list[str]:
        """The processes that have been idle for too long."""
        idle = sorted((r for r in self.replicas.values() if r.ready and not r.runs), key=lambda r: r.idle_since)
        if (drained := [replica.token for replica in idle if replica.draining]) or self.waiting:
            return drained
        unused = [*idle, *(replica for replica in self.replicas.values() if replica.queued and not replica.ready)]
        if (
            unused
            and len(unused) == len(self.replicas)
            and now - (idle or unused)[-1].idle_since >= self.policy.idle_ttl
        ):
            return [replica.token for replica in unused]
        ended: list[str] = []
        for replica in (each for each in idle if not each.expiring):
            there = sum(not each.expiring for each in self.replicas.values()) - len(ended)
            old = now - replica.idle_since >= self.policy.scaledown_ttl
            if there > self.policy.max_replicas or (old and there > max(self.policy.min_replicas, 0)):
                ended.append(replica.token)
        return ended

    def reason(self) -> str:
        """Why an action waits, in words."""
        there, places = len(self.replicas), self.policy.concurrency
        taken = sum(len(replica.runs) for replica in self.replicas.values())
        each = f" with {places} slots each" if places > 1 else ""
        processes = f"{there} process" + ("es" if there != 1 else "")
        return (
            f"waiting for a slot in the reusable environment {self.policy.name}: {taken} of {there * places} in use "
            f"({processes}{each})"
        )
