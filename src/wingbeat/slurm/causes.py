"""Finds out why a job has ended, from what squeue, sacct and the job's output say. Pure.

No source is enough alone: squeue shows only COMPLETING during an epilog and soon forgets a job, accounting is optional,
and a shared file system may show the output late.
"""

from __future__ import annotations

import re
from collections.abc import Sequence

from msgspec.structs import replace

from wingbeat.machine.protocol import Cause
from wingbeat.resources import LOG_TAIL
from wingbeat.slurm.jobs import End, JobState
from wingbeat.slurm.options import format_minutes

DEADLINE_SLACK = 5.0
"""Seconds by which our estimate of a job's deadline may be late."""
_SAYS_NO_CAUSE = ("", "FAILED", "COMPLETED")
_BANNER = re.compile(r"\*\*\* (?:JOB|STEP) \S+ ON \S+ CANCELLED AT \S+ DUE TO (TIME LIMIT|PREEMPTION|NODE FAILURE)")
_STATE_OF_BANNER = {"TIME LIMIT": "TIMEOUT", "PREEMPTION": "PREEMPTED", "NODE FAILURE": "NODE_FAIL"}
_MEMORY_KILL = re.compile(r"(?m)^srun: error: .*: tasks? [0-9,-]+: Out Of Memory|Detected [0-9]+ oom.kill event")
_MODULE_ERROR = re.compile(r"(?ms)^(?:Lmod has detected the following error:|ERROR: Unable to locate).*?(?=\n\s*\n|\Z)")
"""Lmod and Environment Modules follow it with general advice."""
_EARLY_SIGTERM = re.compile(r"--signal=(?:[BR]+:)?(?:(?:SIG)?TERM|15)(?:@([0-9]+))?", re.IGNORECASE)


def notice_seconds(options: Sequence[str]) -> int:
    """`Record.notice` for these options of sbatch. The default is 60 seconds, and Slurm may be a minute early."""
    found = next(filter(None, map(_EARLY_SIGTERM.fullmatch, options)), None)
    return int(found[1] or 60) + 60 if found else 0


def final_state(job: JobState, state: str, output: str) -> str:
    """The state in which Slurm ends the job, or empty. `state` is what squeue or sacct show, if that is final."""
    row, end = job.row, job.record.end
    if job.record.requeued or (row and row.preempted):
        return "PREEMPTED"
    if state not in _SAYS_NO_CAUSE:
        return state
    if row and row.reason == "TimeLimit":
        return "TIMEOUT"
    if banner := _BANNER.search(output):
        return _STATE_OF_BANNER[banner[1]]
    # With OOMKillStep, the kernel also kills the supervisor, which would have reported it.
    return "OUT_OF_MEMORY" if (end is None or end.lost_nodes) and _MEMORY_KILL.search(output) else state


def reached_deadline(job: JobState, end: End) -> bool:
    """Whether it got SIGTERM when its time was up. The limit may have been raised, so Slurm's word comes first."""
    record = job.record
    return end.got_sigterm and 0 < record.deadline <= end.ended_at + record.notice + DEADLINE_SLACK


def with_cause(job: JobState, end: End, state: str, *, output: str = "", folder: str = "") -> End:
    """`end` with the cause for the job's `final_state`. `output` is what the job has printed outside the task, to a
    file in `folder`."""
    record, word = job.record, state.partition(" ")[0]
    title = f"{job.title} on {job.nodes}" if job.nodes else job.title
    ended = f"{title} ended as {word}" if word else f"{title} ended"
    tail = f"{LOG_TAIL}{output}" if output else ""
    if record.abandoned and word in (*_SAYS_NO_CAUSE, "CANCELLED"):
        return replace(end, cause=Cause.NODE_LOST, detail=f"{title} stopped responding, and was cancelled{tail}")
    if word in _SAYS_NO_CAUSE and reached_deadline(job, end):
        word = "TIMEOUT"
    if word == "OUT_OF_MEMORY" and record.claim:
        return replace(end, out_of_memory=True, place=", ".join(end.lost_nodes) or end.place)
    if word == "PREEMPTED":
        return replace(end, cause=Cause.PREEMPTED, detail=f"{title} was preempted")
    if word in ("NODE_FAIL", "BOOT_FAIL") and not end.lost_nodes:
        return replace(end, cause=Cause.NODE_LOST, detail=f"the node of {title} failed")
    if word == "CANCELLED":
        return replace(end, cause=Cause.CANCELLED, detail=f"{title} was cancelled{state.removeprefix(word)}")
    if word in ("TIMEOUT", "DEADLINE") and record.claim:
        minutes = (job.row and job.row.minutes) or record.minutes
        limit = f" of {format_minutes(minutes)}" if minutes else ""
        advice = "" if record.shared or record.is_app else "; raise --time of its queue, or the task's timeout"
        return replace(end, cause=Cause.TIME_LIMIT, detail=f"{title} reached its time limit{limit}{advice}")
    if not record.claim:
        last = [line for line in output.splitlines() if not line.startswith("srun: ")][-1:]
        last = [" ".join(each.split()) for each in _MODULE_ERROR.findall(output)[-1:]] or last
        hint = f": {last[0]}" if last else "" if output else f". It left no output; can the nodes write to {folder}?"
        return replace(end, error_code="JobFailedToStart", detail=f"{ended} before it started the task{hint}{tail}")
    if end.terminated and word != "NODE_FAIL":
        return replace(end, cause=Cause.CANCELLED, detail=f"{title} was terminated by SIGTERM")
    if end.lost_nodes:
        return replace(end, cause=Cause.NODE_LOST, detail=f"the job lost its node {', '.join(end.lost_nodes)}")
    if end.signal is not None:
        return end
    return replace(end, error_code="JobLost", detail=f"{ended} without a result{tail}")
