"""The phases of actions (as the wire numbers them) and of plugins (as Flyte's executor numbers them)."""

from __future__ import annotations

import enum


class ActionPhase(enum.IntEnum):
    """`flyteidl2.common.ActionPhase`, number for number."""

    UNSPECIFIED = 0
    QUEUED = 1
    WAITING_FOR_RESOURCES = 2
    INITIALIZING = 3
    RUNNING = 4
    SUCCEEDED = 5
    FAILED = 6
    ABORTED = 7
    TIMED_OUT = 8
    PAUSED = 9
    RECOVERED = 10

    @property
    def terminal(self) -> bool:
        return self in TERMINAL_PHASES


TERMINAL_PHASES = frozenset(
    {ActionPhase.SUCCEEDED, ActionPhase.FAILED, ActionPhase.ABORTED, ActionPhase.TIMED_OUT, ActionPhase.RECOVERED}
)


class PluginPhase(enum.IntEnum):
    """The phase of an attempt, as its plugin reports it. The names and numbers match Flyte's executor."""

    UNDEFINED = 0
    NOT_READY = 1
    WAITING_FOR_RESOURCES = 2
    QUEUED = 3
    INITIALIZING = 4
    RUNNING = 5
    SUCCESS = 6
    RETRYABLE_FAILURE = 7
    PERMANENT_FAILURE = 8
    WAITING_FOR_CACHE = 9
    ABORTED = 10

    @property
    def wire_name(self) -> str:
        """The value stored in `status.pluginPhase`, such as `PhaseRunning`."""
        return _WIRE_NAMES[self]

    @classmethod
    def of_wire_name(cls, text: str) -> PluginPhase:
        """The phase with that `wire_name`, or QUEUED if there is none."""
        return next((phase for phase in cls if phase.wire_name == text), cls.QUEUED)


_WIRE_NAMES = {phase: "Phase" + "".join(part.capitalize() for part in phase.name.split("_")) for phase in PluginPhase}


class CacheStatus(enum.IntEnum):
    """`flyteidl2.core.CatalogCacheStatus`, number for number."""

    DISABLED = 0
    MISS = 1
    HIT = 2
    POPULATED = 3
    LOOKUP_FAILURE = 4
    PUT_FAILURE = 5
    SKIPPED = 6
    EVICTED = 7


class ErrorKind(enum.StrEnum):
    """Whether the task (`USER`) or the platform (`SYSTEM`) caused an error. Each has its own retry budget."""

    USER = "USER"
    SYSTEM = "SYSTEM"
    UNKNOWN = ""
