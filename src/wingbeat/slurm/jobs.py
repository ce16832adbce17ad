"""A launch as a Slurm job: what is stored about it, its status, and the facts of its end. Pure."""

from __future__ import annotations

import asyncio
import datetime as dt
import re
import signal

import msgspec

from wingbeat.database.samples import Point
from wingbeat.machine import APP_TOKEN, LaunchSpec, ProcessState, ProcessStatus
from wingbeat.machine.protocol import BatchJob, Cause
from wingbeat.resources import ActionId, ErrorInfo, ErrorKind
from wingbeat.scheduling.budget import Claim
from wingbeat.slurm.commands import Row

ENDED_STATES = frozenset(
    {"BOOT_FAIL", "CANCELLED", "COMPLETED", "DEADLINE", "FAILED", "NODE_FAIL", "OUT_OF_MEMORY", "PREEMPTED", "TIMEOUT"}
)
SUSPENDED = "suspended by Slurm"
NEVER_STARTS = re.compile(
    r"Partition(TimeLimit|NodeLimit|Config)|BadConstraints|DependencyNeverSatisfied|(Account|QOS)NotAllowed|"
    r"(QOS|Assoc(iation)?)(Max\w+Per(Job|Node)(Limit)?|Min\w+)"
)
"""Pending reasons that waiting does not cure."""
_LACKS_CAPACITY = re.compile(r"Resources|Priority|Nodes required|^(QOS|Assoc)")


class End(msgspec.Struct, kw_only=True, omit_defaults=True):
    """The fields up to `failure` come from the supervisor. Those of `ProcessStatus` have the same meaning."""

    ended_at: float
    code: int | None = None
    signal: int | None = None
    max_rss: int = 0
    cpu_seconds: float = 0.0
    out_of_memory: bool = False
    terminated: bool = False
    """The supervisor got SIGTERM."""
    lost_nodes: tuple[str, ...] = ()
    """Their supervisors disappeared."""
    place: str = ""
    failure: ErrorInfo | None = None
    cause: Cause = Cause.EXITED
    detail: str = ""
    error_code: str = ""
    error: ErrorInfo | None = None
    refused: bool = False
    killed: str = ""

    def __post_init__(self) -> None:
        if self.error is not None and not self.error.code:  # How the jobs of earlier releases name a rank.
            self.place, self.error = self.error.message, None

    @property
    def got_sigterm(self) -> bool:
        return self.terminated or self.signal == signal.SIGTERM

    @property
    def needs_cause(self) -> bool:
        """Whether Slurm may have ended it, and so can say why."""
        known = self.killed or self.out_of_memory or self.error or self.detail
        return (self.got_sigterm or bool(self.lost_nodes)) and not known


class Record(msgspec.Struct, kw_only=True, omit_defaults=True):
    """What the next server needs to adopt a job. It has no secrets."""

    token: str
    action: ActionId
    attempt: int
    shared: bool = False
    minutes: int = 0
    notice: int = 0
    """Up to so many seconds before its time limit, it gets the SIGTERM that its options ask for."""
    name: str = ""
    """Of its submission, stored before sbatch runs. With `index`, it identifies the job."""
    index: int = 0
    id: str = ""
    claim: str = ""
    """The random name of the one supervisor that may run it."""
    host: str = ""
    started_at: float = 0.0
    deadline: float = 0.0
    end: End | None = None
    address: tuple[str, int] | None = None
    terminating: bool = False
    held: bool = False
    """The server has held it for a pause, or was about to."""
    project: str = ""
    """This field and those below are those of its `Claim`."""
    user: str = ""
    queue: str = ""
    depth: int = 0
    cpus: float = 1.0
    memory: int = 0
    gpus: int = 0

    @property
    def is_app(self) -> bool:
        return self.token.startswith(APP_TOKEN)


class Job(msgspec.Struct, kw_only=True, eq=False):
    record: Record
    budgeted: Claim
    kind: BatchJob | None = None
    """None after a restart, until its plugin launches it again."""
    spec: LaunchSpec | None = None
    """None after a restart, until its plugin launches it again. It is dropped once the job has started."""
    has_spec: asyncio.Event = msgspec.field(default_factory=asyncio.Event)
    ended: asyncio.Event = msgspec.field(default_factory=asyncio.Event)
    changed_at: float = 0.0
    """When it was admitted, submitted, claimed or reported, by the monotonic clock. Older rows of squeue are void."""
    row: Row | None = None
    adopted: bool = False
    """An earlier server submitted it, and this one has not seen it in the queue yet."""
    killed: str = ""
    connection: asyncio.StreamWriter | None = None
    received: int = 0
    """The number of the supervisor's last message."""
    usage: Point | None = None
    memory: int = 0
    """Of the last `usage`, which is cleared when it is read."""
    ports: list[int] = []
    frozen: bool = False

    @property
    def title(self) -> str:
        return f"Slurm job {self.record.id}" if self.record.id else "its Slurm job"

    @property
    def placement(self) -> str:
        """Empty until it has started."""
        state = SUSPENDED if self.row is not None and self.row.state == "SUSPENDED" else "running"
        return f"{state} in {self.title} on {self.record.host}" if self.record.claim else ""

    @property
    def pending(self) -> bool:
        """Submitted, and not started."""
        return bool(self.record.name) and not self.record.claim and self.record.end is None

    @property
    def lacks_capacity(self) -> bool:
        """It waits for something that running jobs may hold."""
        return bool(self.row and _LACKS_CAPACITY.search(self.row.reason))

    def status(self, notes: str = "", address: str = "") -> ProcessStatus:
        """`notes` concern every job that waits. `address` is where jobs reach the server."""
        record, end = self.record, self.record.end
        facts = ProcessStatus(
            state=ProcessState.RUNNING,
            reason=self.placement,
            host=record.host,
            started_at=_time(record.started_at),
            deadline=_time(record.deadline),
            address=record.address,
            frozen=self.frozen,
            terminating=record.terminating or (end is not None and end.needs_cause),
        )
        if end is not None and self.ended.is_set():
            return msgspec.structs.replace(
                facts,
                state=ProcessState.EXITED,
                reason="",
                ended_at=_time(end.ended_at),
                exit_code=end.code,
                signal=end.signal,
                out_of_memory=end.out_of_memory,
                killed=end.killed,
                max_rss=end.max_rss,
                cpu_seconds=end.cpu_seconds,
                error=end.error,
                refused=end.refused,
                cause=end.cause,
                detail=end.detail,
                error_code=end.error_code,
                failure=end.failure,
                place=end.place,
            )
        if record.claim:
            return facts
        if self.spec is None:
            return ProcessStatus(state=ProcessState.UNKNOWN)
        if self.row is not None and self.row.state == "RUNNING":
            reason = f"{self.title} has started on {self.row.nodes}, and has yet to connect to {address}"
        elif self.row is not None and self.row.state != "PENDING":
            reason = f"{self.title} is {self.row.state.lower()}"
        elif record.held:
            reason = f"{self.title} is held"
        elif record.id:
            reason = f"{self.title} is pending" + (f": {self.row.reason}" if self.row and self.row.reason else "")
        else:
            reason = "submitting to Slurm"
        return ProcessStatus(state=ProcessState.WAITING, reason=". ".join(filter(None, (reason, notes))))


def refusal(code: str, message: str, now: float) -> End:
    return End(ended_at=now, error=ErrorInfo(message, code, ErrorKind.USER), refused=True)


def _time(seconds: float) -> dt.datetime | None:
    return dt.datetime.fromtimestamp(seconds, dt.UTC) if seconds else None
