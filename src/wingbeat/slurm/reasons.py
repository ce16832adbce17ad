"""What the reason of a pending job means: whether waiting can help. Pure."""

from __future__ import annotations

import re
from collections.abc import Mapping

from wingbeat.slurm.commands import Limits, Row

_AT_A_LIMIT = re.compile(
    r"Partition(TimeLimit|NodeLimit|Config)|BadConstraints|DependencyNeverSatisfied|(Account|QOS)NotAllowed|"
    r"(QOS|Assoc(iation)?)(Max\w+Per(Job|Node)(Limit)?|Min\w+)"
)
_LACKS_CAPACITY = re.compile(r"Resources|Priority|Nodes required|topology unit|^(QOS|Assoc)")


def lacks_capacity(row: Row) -> bool:
    """It waits for something that running jobs may hold."""
    return bool(_LACKS_CAPACITY.search(row.reason))


def may_never_start(row: Row) -> bool:
    """Its reason says that it does not fit, at least in one partition and at this moment."""
    return row.state == "PENDING" and bool(_AT_A_LIMIT.fullmatch(row.reason))


def never_starts(row: Row, partitions: Mapping[str, Limits]) -> bool:
    """Whether no partition of the job can run it. A job has one reason, which is that of whichever partition Slurm
    tried last, and `PartitionNodeLimit` can also mean that nodes are down. Then only the partitions' limits count."""
    if not may_never_start(row):
        return False
    if row.reason == "DependencyNeverSatisfied":
        return True
    listed = [partitions.get(name, Limits()) for name in row.partition.split(",")]
    if len(listed) == 1 and row.reason != "PartitionNodeLimit":
        return listed[0].open
    return all(each.open and _exceeds(row, each) for each in listed)


def _exceeds(row: Row, limits: Limits) -> bool:
    too_long = row.reason in ("PartitionTimeLimit", "PartitionConfig") and 0 < limits.minutes < row.minutes
    return too_long or not limits.min_nodes <= row.node_count <= limits.max_nodes
