"""Decides the outcome of an attempt from facts: the files that it stored, and how its command ended. Pure.

The SDK exits with 0 even when the task failed, so the files come first, except after a kill at a limit.
"""

from __future__ import annotations

import datetime as dt
import signal as signals
from collections.abc import Sequence

import msgspec
from flyteidl2.core import execution_pb2
from google.protobuf.message import DecodeError

from wingbeat.plugins.common.traceback import last_traceback
from wingbeat.plugins.protocol import PREEMPTED, SERVER_STOPPED, TAKEN_ALONG
from wingbeat.resources import LOG_TAIL, ErrorInfo, ErrorKind
from wingbeat.sdk.task import REFUSAL, REFUSED

OOM_KILLED = "OOMKilled"
DISK_LIMIT = "DiskLimitExceeded"
TIME_LIMIT = "TimeLimitExceeded"
JOB_TERMINATED = "JobTerminated"
_TERMINATIONS = (SERVER_STOPPED, DISK_LIMIT, PREEMPTED, TIME_LIMIT, JOB_TERMINATED)
TAIL_LINES = 20
CRASHES = frozenset(
    {signals.SIGSEGV, signals.SIGABRT, signals.SIGBUS, signals.SIGFPE, signals.SIGILL, signals.SIGSYS, signals.SIGTRAP}
)
"""Signals that a program brings upon itself."""
NO_SPACE = "No space left on device"
NO_OUTPUTS = frozenset({"OutputMissing", "OutputUploadFailed"})
"""Codes of failures to take the outputs; where the command itself has failed, that says more."""
_SIGNALLED = 128
"""What container runtimes and shells add to the number of the signal that ended a command."""
_LATE_START = "Controller thread failed to start in time"


class Exit(msgspec.Struct, frozen=True, kw_only=True):
    """How an attempt's command ended, as its back end saw it."""

    code: int | None = None
    signal: int | None = None
    out_of_memory: bool = False
    """Any of its processes was killed for lack of memory."""
    memory_limit: int | None = None
    """The limit that applied, in bytes, if it is known. 0 means that there was none, so the host ran out."""
    lost: str = ""
    """Why its exit status is unknown, such as a lost host."""
    stopped: bool = False
    """The server terminated it while shutting down."""
    disk_full: bool = False
    """The host's disk was full."""
    error: ErrorInfo | None = None
    """A failure that the back end has identified, such as an eviction."""
    always_uploads: bool = False
    """Another process stores the outputs, even if the command failed."""
    subject: str = "process"
    """What messages call the thing that ended."""
    at: dt.datetime | None = None
    shared: bool = False
    """It crashed while other actions ran in it, so this one may not be the cause."""
    remote: bool = False
    """It ran on another host, whose writes to a storage folder this host may see late."""


class Outcome(msgspec.Struct, frozen=True):
    """`error` None is success."""

    error: ErrorInfo | None = None
    retryable: bool = False


def decide(exit: Exit, *, outputs: bool, reported: Outcome | None, log: Sequence[str] = ()) -> Outcome:
    """`outputs` is whether the attempt stored them, `reported` is its error file, and `log` has its last lines."""
    ending = exit_outcome(exit, log[-TAIL_LINES:])
    code = ending.error.code if ending.error else ""
    own = reported.error if reported else None
    if exit.shared:
        crashed = f"the {exit.subject} that it shared with other actions crashed; restarting it in one of its own"
        ending = _system(TAKEN_ALONG, crashed)
    if ending.error and code == OOM_KILLED:
        # Its outputs may lack the work of a killed subprocess, and its error is a consequence of the kill.
        if exit.shared:
            return ending
        head, separator, tail = ending.error.message.partition(LOG_TAIL)
        cause = f". It then failed with {own.code}: {own.message}" if own else ""
        return _user(code, f"{head}{cause}{separator}{tail}")
    if code in _TERMINATIONS and (not outputs or exit.always_uploads):
        return ending  # The task reports the termination as an error of its own.
    if reported and own:
        if exit.disk_full and NO_SPACE in own.message:
            return disk_full()
        if exit.lost and own.code == BrokenPipeError.__name__:
            return ending  # It printed after the reader of its output had died.
        if exit.always_uploads and ending.error and own.code in NO_OUTPUTS:
            return ending
        traceback = last_traceback(log) if own.kind == ErrorKind.USER else ""
        return Outcome(msgspec.structs.replace(own, traceback=traceback), reported.retryable)
    if outputs and not (exit.always_uploads and ending.error):
        return Outcome()
    if ending.error:
        return ending
    message = f"the task's {exit.subject} exited with code 0 but wrote no outputs (did it call exit itself?)"
    return _user("OutputsMissing", message + _shown(log[-TAIL_LINES:]))


def exit_outcome(exit: Exit, tail: Sequence[str] = ()) -> Outcome:
    """What the exit alone means. `tail` has the last lines of the log."""
    shown, subject = _shown(tail), f"the task's {exit.subject}"
    if exit.out_of_memory and exit.memory_limit == 0:
        message = (
            "this machine ran out of memory, and the kernel's OOM killer terminated the task; set a memory request, so "
            f'that the task is queued until that much is free: flyte.Resources(memory="4Gi"){shown}'
        )
        return _user(OOM_KILLED, message)
    if exit.out_of_memory:
        limit = f" of {exit.memory_limit / 2**20:.0f} MiB" if exit.memory_limit else ""
        message = f"the task exceeded its memory limit{limit}; request more with flyte.Resources{shown}"
        return _user(OOM_KILLED, message)
    if exit.stopped:
        return _system(SERVER_STOPPED, "the server was stopped during this attempt; restarting it")
    if exit.error is not None:
        return Outcome(exit.error, retryable=True)
    if exit.disk_full:
        return disk_full()
    if exit.lost:
        return _system("ProcessLost", f"{subject} was lost: {exit.lost}{shown}")
    if (signal := exit.signal or (exit.code or 0) - _SIGNALLED) in CRASHES:
        return _user(signals.Signals(signal).name, f"the task crashed with {signals.Signals(signal).name}{shown}")
    if exit.signal is not None:
        name = signals.Signals(exit.signal).name if exit.signal in set(signals.Signals) else str(exit.signal)
        return _system("ProcessKilled", f"{subject} was killed externally by {name}{shown}")
    if exit.code == 0:
        return Outcome()
    if error := refusal(exit.code, tail):
        return Outcome(error=error)
    if any(_LATE_START in line for line in tail):
        return _system("StartTimeout", f"{subject} was too slow to start on a busy machine{shown}")
    return _user(f"ExitCode{exit.code}", f"{subject} exited with code {exit.code}{shown}")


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


def refusal(code: int | None, tail: Sequence[str]) -> ErrorInfo | None:
    """The error of a process that refused to run on its SDK. A retry would not help."""
    line = next((line for line in tail if REFUSAL in line), "") if code == REFUSED else ""
    return ErrorInfo(message=line.partition(REFUSAL)[2], code="SdkIncompatible", kind=ErrorKind.USER) if line else None


def disk_full() -> Outcome:
    return _system(
        "DiskFull", "the disk was full when the task exited without outputs; it restarts when space is available"
    )


def _shown(tail: Sequence[str]) -> str:
    last = "\n".join(tail)
    return f"{LOG_TAIL}{last}" if last else ""


def _user(code: str, message: str) -> Outcome:
    return Outcome(error=ErrorInfo(message=message, code=code, kind=ErrorKind.USER), retryable=True)


def _system(code: str, message: str) -> Outcome:
    return Outcome(error=ErrorInfo(message=message, code=code, kind=ErrorKind.SYSTEM), retryable=True)
