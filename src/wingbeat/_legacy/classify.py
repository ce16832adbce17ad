"""The released `wingbeat.plugins.common.classify`, on top of `wingbeat.plugins.attempt.outcome`."""

from __future__ import annotations

from wingbeat.machine import ProcessState, ProcessStatus
from wingbeat.plugins.attempt.outcome import CRASHES as CRASHES
from wingbeat.plugins.attempt.outcome import NO_SPACE as NO_SPACE
from wingbeat.plugins.attempt.outcome import TAIL_LINES as TAIL_LINES
from wingbeat.plugins.attempt.outcome import Outcome as Outcome
from wingbeat.plugins.attempt.outcome import decide
from wingbeat.plugins.attempt.outcome import disk_full as disk_full
from wingbeat.plugins.attempt.outcome import read_error_document as read_error_document
from wingbeat.plugins.process.results import SHUTDOWN as SHUTDOWN
from wingbeat.plugins.process.results import exit_of


def classify_exit(status: ProcessStatus, *, memory_limit: int, tail: list[str]) -> Outcome:
    return decide(exit_of(status, memory_limit), outputs=False, reported=None, log=tail)


def broke_with_supervisor(status: ProcessStatus, outcome: Outcome) -> bool:
    error = outcome.error
    return status.state is ProcessState.LOST and error is not None and error.code == BrokenPipeError.__name__
