"""What a job claims from the budget: its resources, for its project's quota, and the capacities that it needs. Pure."""

from __future__ import annotations

import re
from collections.abc import Hashable

from wingbeat.machine import LaunchSpec
from wingbeat.machine.protocol import BatchJob
from wingbeat.scheduling.budget import Amount
from wingbeat.scheduling.claim import APP_JOB, TASK_JOB, WORKER_JOB, Claim, Kind
from wingbeat.slurm.jobs import Record

SUBMISSION = "slurm submission"
"""The capacity that every job needs until it is submitted. It is closed while Slurm does not answer."""
MAX_JOBS = "slurm_max_jobs"
"""The capacity that every job holds until it ends."""
_SIZE = re.compile(r"([0-9]+)([KMGT]?)B?", re.IGNORECASE)
_GPUS = re.compile(r"(?:^|,)(?:gres[/:])?gpu(?::(?![0-9]+(?:,|$))[^:,]+)?(?::([0-9]+))?(?=,|$)")


def claim_of(record: Record, kind: BatchJob | None) -> Claim:
    """The engine has applied the limits of the run and the queue. `kind` is unknown for a job of an earlier server."""
    action = record.action
    return Claim(
        kind=_kind_of(record),
        token=record.token,
        name=f"{action.run}/{action.action}",
        run=str(action.run_id),
        project=record.project or action.project,
        user=record.user,
        queue=record.queue,
        depth=record.depth,
        cpus=record.cpus,
        memory=record.memory,
        gpus=record.gpus,
        action=action,
        capacities=(SUBMISSION, limit_scope(kind), kind) if kind else (),
        lasting=(MAX_JOBS,),
    )


def _kind_of(record: Record) -> Kind:
    if record.is_app:
        return APP_JOB
    return WORKER_JOB if record.shared else TASK_JOB


def limit_scope(kind: BatchJob) -> Hashable:
    """Equal for jobs that are subject to the same submit limits, which belong to an association, QOS or partition."""
    options = _options(kind)
    return "slurm", *(options.get(name, "") for name in ("account", "qos", "partition"))


def requested(spec: LaunchSpec) -> Amount:
    """What its job asks of Slurm on all nodes. For a resource that no option names, the task's own request counts."""
    assert spec.job is not None
    options = _options(spec.job)

    def number(name: str) -> int:
        """Of `2`, `a100:2` or the range `2-4`."""
        return sum(map(int, re.findall(r"(?:^|[:,])([0-9]+)(?=$|[-,])", options.get(name, ""))))

    def size(name: str) -> int:
        match = _SIZE.fullmatch(options.get(name, ""))
        return int(match[1]) << 10 * (1 + "KMGT".index(match[2].upper() or "M")) if match else 0

    nodes = number("nodes") or 1
    tasks = number("ntasks") or nodes * (number("ntasks-per-node") or 1)
    per_node = number("gpus-per-node") or sum(int(count or 1) for count in _GPUS.findall(options.get("gres", "")))
    gpus = number("gpus") or tasks * number("gpus-per-task") or nodes * (per_node or spec.gpus)
    cpus = tasks * number("cpus-per-task") or gpus * number("cpus-per-gpu") or max(tasks, nodes * spec.threads)
    memory = nodes * size("mem") or cpus * size("mem-per-cpu") or gpus * size("mem-per-gpu") or nodes * spec.memory
    return Amount(cpus=cpus, memory=memory, gpus=gpus)


def _options(kind: BatchJob) -> dict[str, str]:
    return {name: value for name, _, value in (word.removeprefix("--").partition("=") for word in kind.options)}
