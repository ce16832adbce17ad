"""The events that change a job's state, and the instructions that result. lifecycle.py has the transitions."""

from __future__ import annotations

import enum
from collections.abc import Mapping

from msgspec import Struct

from wingbeat.database.samples import Point
from wingbeat.machine import LaunchSpec
from wingbeat.slurm.commands import Limits, Row
from wingbeat.slurm.jobs import End, Record
from wingbeat.slurm.node.protocol import Hello


class On(enum.Enum):
    """Events without data."""

    RETURNED = enum.auto()  # Its submission will not run it, so it goes back into the budget.
    DISPLACED = enum.auto()  # The same, for a job that Slurm has, and that must make room.
    HELD = enum.auto()  # before the hold is made
    RELEASED = enum.auto()
    EXCLUSIONS_LIFTED = enum.auto()
    CONNECTED = enum.auto()
    DISCONNECTED = enum.auto()
    TERMINATING = enum.auto()  # The job of an app got SIGTERM.
    FORGOTTEN = enum.auto()


class Relaunched(Struct, frozen=True):
    """After a restart, its plugin supplies the command and secrets again."""

    spec: LaunchSpec


class Named(Struct, frozen=True):
    """It is about to be submitted."""

    name: str
    index: int
    avoids_until: float = 0.0


class Submitted(Struct, frozen=True):
    name: str
    id: str
    """Empty if the reply of sbatch was lost."""


class Rejected(Struct, frozen=True):
    """sbatch has refused it for good."""

    end: End


class Stored(Struct, frozen=True):
    record: Record
    error: str = ""


class Greeted(Struct, frozen=True):
    hello: Hello
    now: float


class Received(Struct, frozen=True):
    """A numbered message of its supervisor has been handled."""

    number: int


class Measured(Struct, frozen=True, kw_only=True):
    """Also a heartbeat, with or without these."""

    usage: Point | None = None
    ports: tuple[int, ...] | None = None
    frozen: bool | None = None


class Serving(Struct, frozen=True):
    host: str
    port: int


class Reported(Struct, frozen=True):
    end: End


class Polled(Struct, frozen=True, kw_only=True):
    version: int
    """The job's, before squeue ran."""
    now: float
    answered: bool = True
    """False if squeue failed, or a result file may have been missed."""
    elapsed: float = 0.0
    """Seconds since the previous poll, if that was answered."""
    row: Row | None = None
    accounted: Row | None = None
    """This field and `output` are read only for a job that `needs_evidence`."""
    output: str = ""
    folder: str = ""
    touched: float = 0.0
    """The modification time of its output file; 0 if it was not read."""
    partitions: Mapping[str, Limits] = {}


class Killed(Struct, frozen=True):
    why: str
    now: float
    grace: float | None
    """None if its supervisor has had its time."""


class Withdrawn(Struct, frozen=True):
    """Forget it if it has not been submitted or, with `from_slurm`, if the server has held it."""

    from_slurm: bool


class Do(enum.Enum):
    """Instructions without data, and the events that they produce."""

    STORE = enum.auto()  # Stored
    NOTIFY = enum.auto()  # its plugin
    REQUEUE = enum.auto()  # at its old place in the budget
    ADOPT = enum.auto()  # charge the budget, bypassing admission
    RELEASE = enum.auto()  # its claim on the budget
    VACATE = enum.auto()  # It leaves Slurm, which makes room under submit limits.
    LET_EXIT = enum.auto()  # Do not cancel it as a stray job for a while.
    DISCONNECT = enum.auto()
    WAIVE_EXCLUSIONS = enum.auto()  # for its kind


class Cancel(Struct, frozen=True):
    id: str
    name: str


class Terminate(Struct, frozen=True):
    """A message to its supervisor."""

    why: str
    grace: float


class Avoid(Struct, frozen=True):
    """See `BrokenNodes.add`."""

    nodes: str
    setup: str | None


Event = (
    On
    | Relaunched
    | Named
    | Submitted
    | Rejected
    | Stored
    | Greeted
    | Received
    | Measured
    | Serving
    | Reported
    | Polled
    | Killed
    | Withdrawn
)
Instruction = Do | Cancel | Terminate | Avoid
