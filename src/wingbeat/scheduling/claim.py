"""What a budget has, the kinds of claim on it, and what it decides.

docs/development/admission.md follows three actions through the calls that use them.
"""

from __future__ import annotations

import enum
from collections.abc import Hashable

import msgspec

from wingbeat.resources import ActionId
from wingbeat.scheduling.queues import Queue

RESOURCES = ("cpus", "memory", "gpus")


class Amount(msgspec.Struct, kw_only=True):
    cpus: float = 0.0
    memory: int = 0
    gpus: int = 0

    def add(self, claim: Claim, *, cpus: bool = True) -> None:
        self.cpus += claim.cpus if cpus else 0.0
        self.memory += claim.memory
        self.gpus += claim.gpus


class Capacity(msgspec.Struct, frozen=True, kw_only=True):
    """What a budget can allocate. Without resources it enforces only the concurrency limits."""

    cpus: float = 0.0
    memory: int = 0
    """Bytes."""
    gpus: int = 0
    startups: int = 0
    """Concurrent process start-ups; 0 means one per CPU. A start-up with too little CPU hits the SDK's 5 s timeout."""
    queues: dict[str, Queue] = {}
    devices: tuple[str, ...] = ()
    """The CUDA names of the GPUs; empty means their indexes."""
    quotas: dict[str, Amount] = {}
    """By project; `*` is for every project without its own."""
    pending: int = 0
    """Pending pods per task, for which the pod plugins set capacities; 0 is unlimited."""

    def quota(self, project: str) -> Amount | None:
        """The server's own work, such as building an image that several projects use, has no quota."""
        return self.quotas.get(project) or (self.quotas.get("*") if project not in ("", "system") else None)


class Serves(enum.Enum):
    """For whom the work of a claim is done."""

    ACTION = enum.auto()
    """One action, or one run."""
    POOL = enum.auto()
    """A reusable environment. Its actions may be of any run and queue, so only the server's pause applies."""
    APP = enum.auto()
    """An app. Its replica is blocked for as long as it lives, and never shares a GPU."""


class Kind(msgspec.Struct, frozen=True):
    """What a claim is charged for, besides the resources and the capacities that it names."""

    name: str
    serves: Serves
    startup: bool
    """It starts a process on this machine, and holds a start-up slot until `Budget.ready`."""
    slots: bool
    """It holds a concurrency slot of its run, its queue and its key."""
    rate: bool
    """Its admission counts as a start for the rates of its queue and its key."""
    pause: bool
    """It begins new work, so it stays queued during a pause."""


# fmt: off
#                                          serves         startup slots  rate   pause
TASK_PROCESS     = Kind("task process",     Serves.ACTION, True,  True,  True,  True)
ADMITTED_PROCESS = Kind("admitted process", Serves.ACTION, True,  True,  False, True)
EXTRA_PROCESS    = Kind("extra process",    Serves.ACTION, True,  True,  False, False)
SERVER_PROCESS   = Kind("server process",   Serves.ACTION, True,  True,  True,  False)
WORKER           = Kind("worker",           Serves.POOL,   True,  False, False, True)
APP_REPLICA      = Kind("app replica",      Serves.APP,    True,  False, False, False)
SLOT             = Kind("slot",             Serves.ACTION, False, True,  True,  True)
PLUGIN_SLOT      = Kind("plugin's slot",    Serves.ACTION, False, True,  True,  False)
RECLAIMED_SLOT   = Kind("reclaimed slot",   Serves.ACTION, False, True,  False, False)
LATE_START       = Kind("late start",       Serves.ACTION, False, False, True,  False)
CPU_RESERVATION  = Kind("CPU reservation",  Serves.POOL,   False, False, False, False)
RUN_SLOT         = Kind("run slot",         Serves.ACTION, False, False, False, True)
TASK_JOB         = Kind("task job",         Serves.ACTION, False, False, False, True)
WORKER_JOB       = Kind("worker job",       Serves.POOL,   False, False, False, True)
APP_JOB          = Kind("app job",          Serves.APP,    False, False, False, False)
# fmt: on
# What each kind stands for, and who makes it:
#
# machine/launch/admission.py
#   TASK_PROCESS      The first process of an attempt that has no SLOT. It claims slots and resources together.
#   ADMITTED_PROCESS  A process of an attempt that the rate has counted, and that is not running yet.
#   EXTRA_PROCESS     A further process of a running attempt.
#   SERVER_PROCESS    A process of no action that the engine knows, such as an image build.
#   WORKER            A reusable worker. Each action in it has a SLOT.
#   APP_REPLICA       The process of an app.
# scheduling/slots.py
#   SLOT              The engine's claim for an attempt whose plugin lacks `uses_machine`, if any limit applies.
#   PLUGIN_SLOT       The same, if a plugin has requested it. That plugin observes pauses itself.
#   LATE_START        An action queues for the rate again, because its worker was not ready to start it in time.
# scheduling/holdings.py
#   RECLAIMED_SLOT    A waiting task queues for the slots that it gave up. Its own claim then holds them.
# scheduling/reservations.py
#   CPU_RESERVATION   An action queues for the CPUs of an idle worker.
# engine/run_limits.py, in a budget of its own
#   RUN_SLOT          A whole run. The run limits are its capacities.
# slurm/claims.py, in a budget of its own
#   TASK_JOB, WORKER_JOB, APP_JOB
#                     A Slurm job. The SLOT of its action has met the limits and rates.


class Claim(msgspec.Struct, frozen=True, kw_only=True):
    """A request to a budget. Its `kind` says what it is charged for."""

    kind: Kind
    token: str
    name: str
    """The run and action, for messages."""
    run: str
    """Unique across projects and domains."""
    project: str = ""
    user: str = ""
    """Who started its run."""
    cpus: float = 0.0
    memory: int = 0
    gpus: int = 0
    depth: int = 0
    """Nesting depth. A blocked claim may be waiting for any deeper claim of its run."""
    queue: str = ""
    run_limit: int = 0
    """The concurrency limit of its run; 0 is unlimited."""
    urgent: bool = False
    """It is ahead of every queue."""
    action: ActionId | None = None
    """While this action waits for others, the claim is blocked."""
    capacities: tuple[Hashable, ...] = ()
    """Names for `Budget.set_capacity`. It takes one unit of each from its admission until `Budget.ready`."""
    lasting: tuple[Hashable, ...] = ()
    """Likewise, until it is removed."""


class Shortage(msgspec.Struct, frozen=True):
    """`claim` can start once `gpus` more GPUs are free."""

    claim: Claim
    gpus: int
    candidates: dict[str, int]
    """The GPUs that evicting each token would free for it."""


class Admission(msgspec.Struct, frozen=True):
    claim: Claim
    over_budget: bool = False
    devices: tuple[str, ...] = ()
    """The GPUs assigned to it."""
