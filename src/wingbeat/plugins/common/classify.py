"""What the end of a task's process means: its error file first, then its outputs, then how it ended.

The SDK's runtime exits with 0 even when the task failed, so the files decide; the exit tells only where there is none.
"""

from __future__ import annotations

import signal as signals

import msgspec
from flyteidl2.core import execution_pb2
from google.protobuf.message import DecodeError

from wingbeat.machine import ProcessState, ProcessStatus
from wingbeat.resources import LOG_TAIL, ErrorInfo, ErrorKind
from wingbeat.sdk.task import REFUSAL, REFUSED

TAIL_LINES = 20
SHUTDOWN = "shutdown"
"""Why the machine ended a process when the server was told to stop."""
CRASHES = frozenset(
    {signals.SIGSEGV, signals.SIGABRT, signals.SIGBUS, signals.SIGFPE, signals.SIGILL, signals.SIGSYS, signals.SIGTRAP}
)
"""Signals that a program brings upon itself."""
NO_SPACE = "No space left on device"
_LATE_START = "Controller thread failed to start in time"


class Outcome(msgspec.Struct, frozen=True):
    """`error` None is success."""

    error: ErrorInfo | None = None
    retryable: bool = False


def read_error_document(data: bytes) -> Outcome:
    """The outcome an `error.pb` tells of. One that cannot be read is a system failure."""
    document = execution_pb2.ErrorDocument()
    try:
        document.ParseFromString(data)
    except DecodeError as error:
        return _system("ErrorFileBadFormat", f"the task's error file cannot be decoded: {error}")
    if not document.HasField("error"):
        return _system("ErrorFileBadFormat", "the task's error file contains no error")
    container = document.error
    recoverable = container.kind == execution_pb2.ContainerError.RECOVERABLE
    kind = {
        execution_pb2.ExecutionError.USER: ErrorKind.USER,
        execution_pb2.ExecutionError.SYSTEM: ErrorKind.SYSTEM,
    }.get(container.origin, ErrorKind.USER)
    info = ErrorInfo(
        message=container.message or "the task failed without a message",
        code=container.code or "Unknown",
        kind=kind,
        recoverable=recoverable,
    )
    return Outcome(error=info, retryable=recoverable)


def classify_exit(status: ProcessStatus, *, memory_limit: int, tail: list[str]) -> Outcome:
    """The outcome of a process that left neither an error file nor outputs. `tail`: its last log lines."""
    last = "\n".join(tail)
    shown = f"{LOG_TAIL}{last}" if last else ""
    if status.out_of_memory and not memory_limit:
        message = (
            "this machine ran out of memory, and the kernel's OOM killer terminated the task; set a memory request, so "
            f'that the task is queued until that much is free: flyte.Resources(memory="4Gi"){shown}'
        )
        return _user("OOMKilled", message)
    if status.out_of_memory:
        limit = f"{memory_limit / 2**20:.0f} MiB"
        message = f"the task exceeded its memory limit of {limit}; request more with flyte.Resources{shown}"
        return _user("OOMKilled", message)
    if status.killed == SHUTDOWN:
        return _system("ServerStopped", "the server was stopped during this attempt; restarting it")
    if status.disk_full:
        return disk_full()
    if status.state is ProcessState.LOST:
        how = status.reason or "its exit status is unknown"
        return _system("ProcessLost", f"the task's process was lost: {how}{shown}")
    if status.signal is not None:
        name = signals.Signals(status.signal).name if status.signal in set(signals.Signals) else str(status.signal)
        if status.signal in CRASHES:
            return _user(name, f"the task crashed with {name}{shown}")
        return _system("ProcessKilled", f"the task's process was killed externally by {name}{shown}")
    if status.exit_code == 0:
        return _user(
            "OutputsMissing",
            f"the task's process exited with code 0 but wrote no outputs (did it call exit itself?){shown}",
        )
    if error := refusal(status, tail):
        return Outcome(error=error)
    if any(_LATE_START in line for line in tail):
        return _system("StartTimeout", f"the task's process was too slow to start on a busy machine{shown}")
    return _user(f"ExitCode{status.exit_code}", f"the task's process exited with code {status.exit_code}{shown}")


def refusal(status: ProcessStatus, tail: list[str]) -> ErrorInfo | None:
    """The error of a process that refused to run on its SDK. A retry would not help."""
    line = next((line for line in tail if REFUSAL in line), "") if status.exit_code == REFUSED else ""
    return ErrorInfo(message=line.partition(REFUSAL)[2], code="SdkIncompatible", kind=ErrorKind.USER) if line else None


def broke_with_supervisor(status: ProcessStatus, outcome: Outcome) -> bool:
    """Whether the task failed only because it printed when its supervisor, which reads what it prints, had died."""
    error = outcome.error
    return status.state is ProcessState.LOST and error is not None and error.code == BrokenPipeError.__name__


def disk_full() -> Outcome:
    return _system(
        "DiskFull", "the disk was full when the task exited without outputs; it restarts when space is available"
    )


def _user(code: str, message: str) -> Outcome:
    return Outcome(error=ErrorInfo(message=message, code=code, kind=ErrorKind.USER), retryable=True)


def _system(code: str, message: str) -> Outcome:
    return Outcome(error=ErrorInfo(message=message, code=code, kind=ErrorKind.SYSTEM), retryable=True)
