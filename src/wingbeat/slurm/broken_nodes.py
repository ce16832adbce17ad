"""Keeps new jobs off the nodes on which jobs have just failed to start. Pure."""

from __future__ import annotations

import msgspec
from msgspec.structs import replace

from wingbeat.machine.protocol import BatchJob

FIRST_SECONDS, LONGEST_SECONDS = 15 * 60.0, 16 * 3600.0
"""A node that fails again after its exclusion is excluded four times as long."""
MOST_NODES = 32
"""More failures than that are hardly the fault of their nodes."""
_OPTION = "--exclude="


class _Exclusion(msgspec.Struct, frozen=True):
    until: float
    seconds: float


class BrokenNodes:
    """Slurm prefers idle nodes, and one that fails every job is always idle.

    An exclusion always expires, and never makes a job impossible: Slurm knows which nodes a job could use, so a kind of
    job that it rejects with the exclusions is submitted without them."""

    def __init__(self) -> None:
        self._nodes: dict[tuple[str, str | None], _Exclusion] = {}
        self._needed_by: dict[BatchJob, float] = {}

    def add(self, nodes: str, setup: str | None, now: float) -> float:
        """`nodes` is a host list. The fault may be the set-up script's, so only jobs with that `setup` avoid them, or
        all if it is None. Returns the seconds of the exclusion, or 0 if it was in force."""
        before = self._nodes.get(key := (nodes, setup))
        if before and before.until > now:
            return 0.0
        again = before and now - before.until < LONGEST_SECONDS
        seconds = min(4 * before.seconds, LONGEST_SECONDS) if before and again else FIRST_SECONDS
        self._nodes.pop(key, None)
        self._nodes[key] = _Exclusion(now + seconds, seconds)
        if len(self._nodes) > MOST_NODES:
            del self._nodes[next(iter(self._nodes))]
        return seconds

    def waive(self, kind: BatchJob, now: float) -> None:
        """This kind of job cannot run without the excluded nodes."""
        self._needed_by = {other: until for other, until in self._needed_by.items() if until > now}
        self._needed_by[kind] = self.in_force(kind, now)[1]

    def avoided_by(self, kind: BatchJob, now: float) -> tuple[BatchJob, float]:
        """The job with the exclusions, and when the last of them expires; 0 if it has none."""
        nodes, until = self.in_force(kind, now)
        own = own_exclusions(kind)
        if not nodes or self._needed_by.get(kind, 0.0) > now or "/" in own:  # That names a file.
            return kind, 0.0
        others = (word for word in kind.options if not word.startswith(_OPTION))
        return replace(kind, options=(*others, _OPTION + ",".join(filter(None, [own, *nodes])))), until

    def in_force(self, kind: BatchJob, now: float) -> tuple[list[str], float]:
        """The nodes that this kind of job avoids, and when the last exclusion expires."""
        found = [(nodes, x.until) for (nodes, setup), x in self._nodes.items() if setup in (None, kind.setup)]
        ends = {nodes: until for nodes, until in found if until > now}
        return sorted(ends), max(ends.values(), default=0.0)


def own_exclusions(kind: BatchJob) -> str:
    """The host list that the user's options exclude."""
    return next((word.removeprefix(_OPTION) for word in kind.options if word.startswith(_OPTION)), "")
