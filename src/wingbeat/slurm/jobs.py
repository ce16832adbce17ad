"""A launch as a Slurm job: its state, the part of it that is stored, and its status. lifecycle.py changes them."""

from __future__ import annotations

import datetime as dt
import enum
import signal

import msgspec

from wingbeat.database.samples import Point
from wingbeat.machine import APP_TOKEN, LaunchSpec, ProcessState, ProcessStatus
from wingbeat.machine.protocol import BatchJob, ExitFacts
from wingbeat.resources import ActionId, ErrorInfo, ErrorKind
from wingbeat.slurm.commands import Row

ENDED_STATES = frozenset(
    {"BOOT_FAIL", "CANCELLED", "COMPLETED", "DEADLINE", "FAILED", "NODE_FAIL", "OUT_OF_MEMORY", "PREEMPTED", "TIMEOUT"}
)
SUSPENDED = "suspended by Slurm"


class End(ExitFacts, frozen=True, kw_only=True, omit_defaults=True):
    """How a job ended. Its supervisor reports it, causes.py adds Slurm's cause, and the job's `Record` stores it.

    Fields that `ProcessStatus` has too mean the same."""

    ended_at: float
    code: int | None = None
    terminated: bool = False
    """The supervisor got SIGTERM."""
    lost_nodes: tuple[str, ...] = ()
    """Their supervisors disappeared."""
    refused: bool = False
    killed: str = ""

    def __post_init__(self) -> None:
        if self.error is not None and not self.error.code:  # How the jobs of earlier releases name a rank.
            msgspec.structs.force_setattr(self, "place", self.error.message)
            msgspec.structs.force_setattr(self, "error", None)

    @property
    def got_sigterm(self) -> bool:
        return self.terminated or self.signal == signal.SIGTERM

    @property
    def needs_cause(self) -> bool:
        """Whether Slurm may have ended it, and so can say why."""
        known = self.killed or self.out_of_memory or self.error or self.detail
        return (self.got_sigterm or bool(self.lost_nodes)) and not known


class Record(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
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
    partition: str = ""
    started_at: float = 0.0
    deadline: float = 0.0
    end: End | None = None
    address: tuple[str, int] | None = None
    terminating: bool = False
    held: bool = False
    """The server has held it for a pause, or was about to."""
    avoids_until: float = 0.0
    """If it was submitted with broken nodes excluded: when that expires."""
    requeued: bool = False
    """Slurm has started the job a second time."""
    abandoned: bool = False
    """The server has cancelled it, because its supervisor was silent."""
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


class Phase(enum.Enum):
    QUEUED = enum.auto()  # in the server's budget
    SUBMITTING = enum.auto()  # it has a name, and sbatch has not returned
    PENDING = enum.auto()  # Slurm has it, or may have
    CLAIMING = enum.auto()  # a supervisor's claim is being stored
    RUNNING = enum.auto()
    TERMINATED = enum.auto()  # its supervisor has reported an end whose cause only Slurm knows
    ENDING = enum.auto()  # its end is being stored
    ENDED = enum.auto()
    FORGOTTEN = enum.auto()


class JobState(msgspec.Struct, frozen=True, kw_only=True):
    """All that the server knows of a job. Its node, partition and deadline are in `record` once it has started."""

    record: Record
    phase: Phase = Phase.QUEUED
    version: int = 0
    """Counts its changes of phase. A poll that began at an earlier version says nothing about it."""
    kind: BatchJob | None = None
    """None after a restart, until its plugin launches it again."""
    spec: LaunchSpec | None = None
    """The same, and it is dropped once the task has started."""
    row: Row | None = None
    adopted: bool = False
    """An earlier server submitted it, so it may have started and found no server."""
    hopeless: bool = False
    """According to the last poll, it can never start."""
    killed: str = ""
    connected: bool = False
    silence: float | None = None
    """Seconds for which polls have found it running, since the last heartbeat of its supervisor."""
    touched: float = 0.0
    """The last modification time that was seen on its output file."""
    received: int = 0
    """The number of the supervisor's last message."""
    usage: Point | None = None
    ports: tuple[int, ...] = ()
    frozen: bool = False

    @property
    def title(self) -> str:
        return f"Slurm job {self.record.id}" if self.record.id else "its Slurm job"

    @property
    def nodes(self) -> str:
        """The node of its supervisor, or else the host list that Slurm has assigned."""
        return self.record.host or (self.row.nodes if self.row else "")

    @property
    def placement(self) -> str:
        """Empty until it has started."""
        state = SUSPENDED if self.row is not None and self.row.state == "SUSPENDED" else "running"
        return f"{state} in {self.title} on {self.record.host}" if self.started else ""

    @property
    def pending(self) -> bool:
        """Submitted, and not claimed."""
        return self.phase in (Phase.SUBMITTING, Phase.PENDING)

    @property
    def started(self) -> bool:
        return bool(self.record.claim) and self.phase is not Phase.CLAIMING

    @property
    def over(self) -> bool:
        return self.phase in (Phase.ENDED, Phase.FORGOTTEN)

    @property
    def live(self) -> bool:
        """Submitted, and not over."""
        return bool(self.record.name) and not self.over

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
        if end is not None and self.phase is Phase.ENDED:
            return msgspec.structs.replace(
                facts,
                state=ProcessState.EXITED,
                reason="",
                ended_at=_time(end.ended_at),
                exit_code=end.code,
                killed=end.killed,
                refused=end.refused,
                **end.exit_facts(),
            )
        if self.started:
            return facts
        if self.spec is None and end is None:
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
