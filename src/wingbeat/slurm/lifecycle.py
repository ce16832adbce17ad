"""The state machine of a job. `step` and `recover` are pure: they return the new state and a list of instructions.

    QUEUED -> SUBMITTING -> PENDING -> CLAIMING -> RUNNING -> [TERMINATED] -> ENDING -> ENDED

A job that has not started can return to QUEUED, and any job can end or be FORGOTTEN. `JobTable` performs the
instructions. Events come from sbatch, squeue, supervisors and plugins in any order, so every transition tolerates late
ones. Three invariants hold:

- A launch runs at most once. A job's name is stored before sbatch runs, and one supervisor's claim before it gets the
  command. A job that returns to QUEUED gets a new name, so a late job of the old one is dismissed.
- A plugin sees an end only after the attempt to store it, and the end does not change afterwards.
- A poll says nothing about a job whose phase has changed since the poll began.
"""

from __future__ import annotations

import math
from typing import Any

from msgspec.structs import replace

from wingbeat.machine import LaunchSpec
from wingbeat.plugins.process.results import SHUTDOWN
from wingbeat.slurm import events as on
from wingbeat.slurm.causes import final_state, notice_seconds, reached_deadline, with_cause
from wingbeat.slurm.claims import requested
from wingbeat.slurm.commands import Row
from wingbeat.slurm.events import Avoid, Cancel, Do, Event, Instruction, On, Terminate
from wingbeat.slurm.jobs import ENDED_STATES, End, JobState, Phase, Record, refusal
from wingbeat.slurm.node.protocol import Hello
from wingbeat.slurm.reasons import may_never_start, never_starts

CAUSE_SECONDS = 30.0
"""For so long after a termination, Slurm is asked for its cause more often."""
EPILOG_SECONDS = 900.0
"""A terminated job that Slurm still lists after this long, without a cause, counts as cancelled."""
SILENT_SECONDS = 600.0
"""A supervisor without a heartbeat for this long is gone for good."""
CANCEL_SECONDS = 120.0
"""How long Slurm may take to end the job of such a supervisor."""
DRIFT_SECONDS = 15.0
"""A smaller difference between our deadline and Slurm's may be the delay of a poll."""
_REQUEUED_STATES = ("PENDING", "REQUEUED", "REQUEUE_HOLD", "REQUEUE_FED", "SPECIAL_EXIT")
_STOPPED_STATES = ("SUSPENDED", "STOPPED")
_CANNOT_START = "wingbeat: the task cannot be started"
"""What a supervisor prints that has the launch, and fails to set it up."""

Step = tuple[JobState, list[Instruction]]


def new(spec: LaunchSpec) -> JobState:
    assert spec.job is not None
    record = Record(
        token=spec.token,
        action=spec.action,
        attempt=spec.attempt,
        shared=spec.shared,
        minutes=spec.job.minutes,
        notice=notice_seconds(spec.job.options),
    )
    return _with_spec(JobState(record=record), spec)


def recover(record: Record) -> Step:
    """A job of an earlier server, which may be of an earlier release."""
    if record.end is not None and not record.end.needs_cause:
        return JobState(record=record, phase=Phase.ENDED), []
    phase = Phase.TERMINATED if record.end else Phase.RUNNING if record.claim else Phase.PENDING
    return JobState(record=record, phase=phase, adopted=True), [Do.ADOPT]


def step(job: JobState, event: Event) -> Step:
    """An event that does not apply in the job's phase is ignored."""
    after, instructions = _transition(job, event)
    return (after if after.phase is job.phase else replace(after, version=job.version + 1)), instructions


def _transition(job: JobState, event: Event) -> Step:
    phase, record = job.phase, job.record
    match event:
        case on.Submitted(name, id):
            return _submitted(job, name, id)
        case On.FORGOTTEN if phase is not Phase.FORGOTTEN:
            return _forget(job)
        case on.Received(number):
            return replace(job, received=max(number, job.received), spec=None, silence=None), []
        case _ if job.over:
            pass
        case on.Measured(usage=usage, ports=ports, frozen=frozen):
            ports, frozen = job.ports if ports is None else ports, job.frozen if frozen is None else frozen
            return replace(job, usage=usage or job.usage, ports=ports, frozen=frozen, silence=None), []
        case on.Relaunched(spec) if job.pending and job.spec is None:
            return _with_spec(job, spec), [Do.ADOPT]
        case on.Named(name, index, until) if phase is Phase.QUEUED:
            return _set(replace(job, phase=Phase.SUBMITTING), name=name, index=index, avoids_until=until), [Do.STORE]
        case on.Rejected(end) if phase is Phase.SUBMITTING:
            return _finish(job, end)
        case On.RETURNED if job.pending:
            return _requeue(job)
        case On.DISPLACED if job.pending:
            return _then(_recall(job), _requeue(job))
        case On.HELD | On.RELEASED if job.pending:
            return _set(replace(job, row=None), held=event is On.HELD), [Do.STORE, Do.NOTIFY]
        case On.EXCLUSIONS_LIFTED if job.pending:
            return _set(job, avoids_until=0.0), []
        case on.Withdrawn(from_slurm) if phase is Phase.QUEUED or (from_slurm and job.pending and record.held):
            return _then(_recall(job), _forget(job))
        case on.Stored(stored, error):
            return _stored(job, stored, error)
        case on.Greeted(hello, now):
            return _greeted(job, hello, now)
        case On.CONNECTED:
            return replace(job, connected=True, silence=None), [Terminate(job.killed, 1.0)] if job.killed else []
        case On.DISCONNECTED:
            return replace(job, connected=False), []
        case on.Serving(host, port) if phase is Phase.RUNNING:
            return _set(job, address=(host, port), terminating=False), [Do.STORE, Do.NOTIFY]
        case On.TERMINATING if phase is Phase.RUNNING:
            return _set(job, terminating=True), [Do.STORE, Do.NOTIFY]
        case on.Reported(end) if record.name and record.end is None:
            if (end := replace(end, killed=job.killed)).needs_cause:
                return _set(replace(job, phase=Phase.TERMINATED), end=end), [Do.LET_EXIT, Do.STORE]
            return _then([Do.LET_EXIT], _finish(job, end))
        case on.Killed(why, now, grace) if phase is not Phase.ENDING:
            job = replace(job, killed=why)
            if phase is Phase.RUNNING and grace is not None:
                return job, [Terminate(why, grace)] if job.connected else _cancel(job)
            return _then(_cancel(job), _finish(job, End(ended_at=now, killed=why)))
        case on.Polled() if event.version == job.version:
            return _polled(job, event)
    return job, []


def dismissal(job: JobState | None, hello: Hello) -> str:
    """Why this supervisor must not run the job's launch, or no longer; empty if it may."""
    if job is None or job.over or (job.record.name, job.record.index) != (hello.name, hello.index):
        return "the server no longer needs this job"
    if job.record.claim != hello.claim and (job.record.claim or hello.started):
        return f"{job.title} has already started this task"
    return ""


def needs_evidence(job: JobState, row: Row | None) -> bool:
    """Whether a poll that finds this row may end the job, and so should consult sacct and the job's output."""
    gone = row is None or row.state in ENDED_STATES
    return job.phase is Phase.TERMINATED or _is_overdue(job) or (gone and job.phase is not Phase.SUBMITTING)


# -- submission and start --------------------------------------------------------------------------------------------


def _with_spec(job: JobState, spec: LaunchSpec) -> JobState:
    amount = requested(spec)
    job = _set(job, project=spec.owner[1], user=spec.user, queue=spec.queue, depth=spec.depth)
    return _set(replace(job, spec=spec, kind=spec.job), cpus=amount.cpus, memory=amount.memory, gpus=amount.gpus)


def _submitted(job: JobState, name: str, id: str) -> Step:
    if job.phase is Phase.SUBMITTING and job.record.name == name:
        return _set(replace(job, phase=Phase.PENDING), id=id), [Do.NOTIFY]
    claimed = job.record.name == name and job.record.claim  # Otherwise it was aborted or withdrawn meanwhile.
    return job, [Cancel(id, name)] if id and not claimed else []


def _greeted(job: JobState, hello: Hello, now: float) -> Step:
    record = job.record
    if dismissal(job, hello):
        again = record.claim and not hello.started and (hello.id, hello.name) == (record.id, record.name)
        if again and job.phase in (Phase.RUNNING, Phase.TERMINATED):
            return _set(job, requeued=True), [Do.STORE]
    elif job.pending and job.spec is None:
        return _requeue(job)
    elif job.pending:
        claimed = _set(
            replace(job, phase=Phase.CLAIMING),
            claim=hello.claim,
            id=hello.id,
            host=hello.host,
            partition=hello.environ.get("SLURM_JOB_PARTITION", ""),
            started_at=now,
            deadline=record.minutes and now - hello.elapsed + 60 * record.minutes,
        )
        return claimed, [Do.STORE]
    elif job.phase is Phase.RUNNING and not hello.started and (job.spec is None or job.killed):
        return _finish(job, End(ended_at=now, killed=job.killed or SHUTDOWN))  # The answer to its claim was lost.
    return job, []


def _stored(job: JobState, stored: Record, error: str) -> Step:
    if job.phase is Phase.CLAIMING and stored.claim == job.record.claim:
        return _requeue(job) if error else (replace(job, phase=Phase.RUNNING), [Do.NOTIFY])
    if job.phase is Phase.ENDING and stored.end == job.record.end:
        # After an error and a restart, the task's stored outputs still decide.
        vacate: list[Instruction] = [Do.VACATE] if job.record.id else []
        return replace(job, phase=Phase.ENDED, spec=None), [*vacate, Do.RELEASE, Do.NOTIFY]
    return job, []


def _requeue(job: JobState) -> Step:
    """No supervisor has got its launch. Without a spec, its plugin has to launch it again."""
    if job.spec is None:
        return _then([Do.NOTIFY], _forget(job))
    queued = replace(job, phase=Phase.QUEUED, row=None, adopted=False, hopeless=False)
    queued = _set(queued, name="", id="", held=False, claim="", host="", partition="", started_at=0.0, deadline=0.0)
    return queued, [Do.REQUEUE, Do.NOTIFY]


def _cancel(job: JobState) -> list[Instruction]:
    """A job whose id is unknown is cancelled as a stray one when squeue shows it."""
    return [Cancel(job.record.id, job.record.name)] if job.record.id else []


def _recall(job: JobState) -> list[Instruction]:
    """Take it out of Slurm without ending it."""
    return [*_cancel(job), Do.VACATE] if job.record.id else []


def _forget(job: JobState) -> Step:
    return replace(job, phase=Phase.FORGOTTEN, spec=None), [Do.RELEASE]


# -- polls -----------------------------------------------------------------------------------------------------------


def _polled(job: JobState, poll: on.Polled) -> Step:
    if job.phase not in (Phase.PENDING, Phase.RUNNING, Phase.TERMINATED):
        return job, []
    if not poll.answered:
        return _await_cause(job, poll) if job.phase is Phase.TERMINATED else (job, [])
    row, news = poll.row and replace(poll.row, seconds_left=None), list[Instruction]()
    if row is not None and row != job.row:
        job, news = _set(replace(job, row=row), id=row.id), [Do.NOTIFY]
    if (row is None and not job.connected) or (row is not None and row.state in ENDED_STATES):
        if job.pending and (job.adopted or not job.record.id):  # It was never submitted, or found no server.
            return _requeue(job)
        return _conclude(job, poll, _final_state(job, poll))
    if job.pending:
        return _then(news, _still_pending(job, poll))
    if job.record.requeued or (row is not None and row.state in _REQUEUED_STATES):  # despite --no-requeue
        return _then(_cancel(job) if row else [], _conclude(job, poll, "PREEMPTED"))
    if job.phase is Phase.TERMINATED:
        return _then(news, _await_cause(job, poll))
    job, moved = _follow_deadline(job, poll)
    return _then([*news, *moved], _still_running(job, poll))


def _follow_deadline(job: JobState, poll: on.Polled) -> Step:
    """It moves when the time limit is changed, and with each suspension."""
    row = poll.row
    if row is None or row.seconds_left is None or row.state != "RUNNING" or row.preempted:
        return job, []
    deadline = 0.0 if row.seconds_left == math.inf else poll.now + row.seconds_left
    if abs(deadline - job.record.deadline) <= DRIFT_SECONDS:
        return job, []
    return _set(job, deadline=deadline), [Do.STORE, Do.NOTIFY]


def _still_pending(job: JobState, poll: on.Polled) -> Step:
    row, record = poll.row, job.record
    if row is None or row.state != "PENDING":
        return job, []
    if record.avoids_until and may_never_start(row):
        return _then([Do.WAIVE_EXCLUSIONS, *_recall(job)], _requeue(job))
    hopeless = never_starts(row, poll.partitions)
    if not (hopeless and job.hopeless):  # Slurm updates a reason only when it next tries the job.
        return replace(job, adopted=False, hopeless=hopeless), []
    options = f"\nIts options were: {' '.join(job.kind.options)}" if job.kind else ""
    message = f"{job.title} can never start, and was cancelled: {row.reason}{options}"
    return _then(_cancel(job), _finish(job, refusal("JobCannotStart", message, poll.now)))


def _still_running(job: JobState, poll: on.Polled) -> Step:
    """Heartbeats are the supervisor's messages and, while it cannot connect, its touching of the output file."""
    record, row, overdue = job.record, poll.row, _is_overdue(job)
    touched = poll.touched or job.touched
    excused = touched != job.touched or (row is not None and row.state in _STOPPED_STATES)
    silence = 0.0 if job.silence is None or excused else job.silence + poll.elapsed
    job = replace(job, silence=silence, touched=touched)
    if row is not None and row.state == "COMPLETING":  # Slurm has ended it, and will say why.
        return _conclude(job, poll, _final_state(job, poll)) if overdue else (job, [])
    cancel = _cancel(job) if row else []
    if overdue and record.abandoned:
        return _then(cancel, _conclude(job, poll, _final_state(job, poll)))
    if not record.abandoned and silence >= SILENT_SECONDS:
        return _set(replace(job, silence=SILENT_SECONDS), abandoned=True), [Do.STORE, *cancel]
    return job, cancel if record.abandoned or (job.killed and not job.connected) else []


def _is_overdue(job: JobState) -> bool:
    """Slurm still lists it, long after it should have ended a job whose supervisor is gone."""
    return (job.silence or 0.0) >= (SILENT_SECONDS + CANCEL_SECONDS if job.record.abandoned else EPILOG_SECONDS)


def _await_cause(job: JobState, poll: on.Polled) -> Step:
    """Waiting is cheaper than a wrong guess, which runs a job to its time limit again."""
    end, state = job.record.end, _final_state(job, poll)
    assert end is not None
    waited = poll.now - end.ended_at
    if reached_deadline(job, end) or not end.got_sigterm:
        patient = waited <= CAUSE_SECONDS
    else:
        patient = not poll.answered or waited <= EPILOG_SECONDS
    return (job, []) if patient and not state else _conclude(job, poll, state)


def _final_state(job: JobState, poll: on.Polled) -> str:
    states = (row.state for row in (poll.accounted, poll.row) if row and row.state.partition(" ")[0] in ENDED_STATES)
    return final_state(job, next(states, ""), poll.output)


def _conclude(job: JobState, poll: on.Polled, state: str) -> Step:
    if not job.nodes and poll.accounted:
        job = replace(job, row=poll.accounted)
    end = job.record.end or End(ended_at=poll.now, killed=job.killed)
    end = with_cause(job, end, state, output=poll.output, folder=poll.folder)
    instructions: list[Instruction] = [Do.DISCONNECT]
    if job.record.abandoned:
        instructions.append(Avoid(job.nodes, None))
    elif job.nodes and (end.error_code == "JobFailedToStart" or _CANNOT_START in poll.output):
        instructions.append(Avoid(job.nodes, job.kind.setup if job.kind else None))
    return _then(instructions, _finish(job, end))


def _finish(job: JobState, end: End) -> Step:
    unsubmitted: list[Instruction] = [] if job.record.name else [Do.RELEASE]  # It must not be admitted any more.
    return _set(replace(job, phase=Phase.ENDING), end=end), [*unsubmitted, Do.STORE]


def _set(job: JobState, **fields: Any) -> JobState:
    return replace(job, record=replace(job.record, **fields))


def _then(first: list[Instruction], rest: Step) -> Step:
    return rest[0], [*first, *rest[1]]
