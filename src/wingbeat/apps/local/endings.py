"""What the end of a replica's process means, in words for who wrote the app."""

from __future__ import annotations

import signal as signals
from collections.abc import Sequence

import msgspec

from wingbeat.apps.backend import Revision
from wingbeat.machine import ProcessState, ProcessStatus
from wingbeat.machine.launch.handle import HOST_OOM_KILLED
from wingbeat.plugins.process.results import scheduler_error
from wingbeat.plugins.protocol import NODE_FAILURE, PREEMPTED
from wingbeat.scheduling.budget import size

TAIL_LINES = 10
TAIL_HEADING = ". Last lines of its log:\n"


class Ending(msgspec.Struct, frozen=True, kw_only=True):
    """Why a replica is no more, though it should be."""

    reason: str
    """One word, see `RevisionStatus`."""
    message: str
    final: bool = False
    """It would end like that every time."""
    blameless: bool = False
    """The batch scheduler took its job away."""


def explain(status: ProcessStatus, revision: Revision, *, was_ready: bool) -> Ending:
    """What happened to a process that ended by itself."""
    when = "" if was_ready else f" before it responded on port {revision.port}"
    if status.error and status.error.code == HOST_OOM_KILLED:
        return Ending(reason="OutOfMemory", message=status.error.message)
    if status.out_of_memory and not revision.memory and not status.host:
        message = f"this machine ran out of memory, and the kernel's OOM killer terminated it{when}"
        return Ending(reason="OutOfMemory", message=message)
    if status.out_of_memory:
        return Ending(
            reason="OutOfMemory",
            message=f"it exceeded its memory limit of {size(revision.memory)}{when}; raise the limit: "
            "resources=flyte.Resources(memory=...)",
        )
    if (error := scheduler_error(status)) is not None:
        blameless = status.started_at is not None and not status.refused
        blameless &= was_ready or error.code in (PREEMPTED, NODE_FAILURE)
        return Ending(reason=error.code, message=error.message, final=status.refused, blameless=blameless)
    if status.disk_full:
        return Ending(reason="DiskFull", message=f"the disk was full when it exited{when}")
    if status.state is not ProcessState.EXITED:
        return Ending(reason="Lost", message=f"its process disappeared{when}; the exit status is unknown")
    if status.signal is not None:
        name = signals.Signals(status.signal).name if status.signal in set(signals.Signals) else str(status.signal)
        return Ending(reason="Crashed", message=f"its process was killed by {name}{when}")
    if status.exit_code == 0:
        return Ending(
            reason="Exited",
            message=f"its command exited{when} (exit code 0); an app must keep running",
        )
    return Ending(reason="Crashed", message=f"its process exited with code {status.exit_code}{when}")


def with_tail(ending: Ending, tail: Sequence[str]) -> Ending:
    """The same with the last lines of its log."""
    if not tail:
        return ending
    lines = "\n".join(f"  {line}" for line in tail)
    return msgspec.structs.replace(ending, message=f"{ending.message}{TAIL_HEADING}{lines}")
