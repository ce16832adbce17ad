"""How the phase of an action moves, as clients see it: every step there is, and when it is taken.

The rules themselves are in `decide.py`. This table says what comes of them: the simulation fails on a step that is not
here, and on one that is `expected` and never happens. docs/reference/phases.md draws the table.
"""

from __future__ import annotations

from itertools import combinations

import msgspec

from wingbeat.resources import ActionPhase as P


class Step(msgspec.Struct, frozen=True):
    before: P | None
    """None: the action is new."""
    after: P
    when: str
    retried: bool = False
    """The phase ends an attempt, and the action goes on with the next one."""
    shortcut: bool = False
    """What lies between was too quick to be seen; pictures leave it out."""
    requeued: bool = False
    """Taken only when a full disk or a restart sends a launch back to the queue before it has run user code."""
    resumed: bool = False
    """Taken only by an attempt that has been suspended. If `requeued` is set too, either is enough."""

    @property
    def expected(self) -> bool:
        """Whether it is common enough that a long simulation must take it."""
        return not (self.shortcut and (self.requeued or self.resumed))

    @property
    def name(self) -> str:
        """`RUNNING > FAILED (retried)`."""
        was = "NEW" if self.before is None else _label(self.before, self.before.terminal)
        return f"{was} > {_label(self.after, self.retried)}"


_FIRST_RECONCILE = (
    Step(None, P.QUEUED, "it was created"),
    Step(None, P.WAITING_FOR_RESOURCES, "another action is computing outputs with the same cache key"),
    Step(None, P.INITIALIZING, "a server launched it and crashed before recording that", shortcut=True),
    Step(None, P.RUNNING, "a server launched it and crashed before recording that", shortcut=True),
    Step(
        None, P.FAILED, "a server launched it and crashed; it failed and has retries left", retried=True, shortcut=True
    ),
    Step(None, P.PAUSED, "it is a condition"),
    Step(None, P.SUCCEEDED, "cache hit, or a condition was signalled immediately"),
    Step(None, P.FAILED, "its specification is invalid"),
    Step(None, P.TIMED_OUT, "a condition had timed out by the first reconcile"),
    Step(None, P.ABORTED, "it was aborted before the first reconcile"),
)
_CONDITION = (
    Step(P.PAUSED, P.SUCCEEDED, "a signal was received"),
    Step(P.PAUSED, P.TIMED_OUT, "no signal was received before the timeout"),
    Step(P.PAUSED, P.ABORTED, "its run or its parent was aborted"),
)


def _forward() -> tuple[Step, ...]:
    """From each live phase of a task to every later one: what is quick is not seen in between."""
    steps = []
    live = (P.QUEUED, P.WAITING_FOR_RESOURCES, P.INITIALIZING, P.RUNNING)
    why = {
        P.QUEUED: "system failure, server restart or the end of a suspension: it restarts within the same attempt",
        P.WAITING_FOR_RESOURCES: "it is waiting for CPUs, memory, GPUs or the cache; the reason says which",
        P.INITIALIZING: "its process is starting",
        P.RUNNING: "its process is running",
    }
    for index, before in enumerate(live):
        for after in live[index + 1 :]:
            steps.append(Step(before, after, why[after], shortcut=after is not live[index + 1]))
        steps.append(Step(before, P.QUEUED, why[P.QUEUED]))
        quick = before is not P.RUNNING
        steps.append(Step(before, P.SUCCEEDED, "it produced its outputs", shortcut=quick))
        steps.append(
            Step(before, P.FAILED, "it failed with a non-retryable error, or in its last attempt", shortcut=quick)
        )
        steps.append(Step(before, P.FAILED, "it failed and has retries left", retried=True, shortcut=quick))
        steps.append(Step(before, P.TIMED_OUT, "a timeout expired"))
        steps.append(Step(before, P.ABORTED, "its run or its parent was aborted, or its parent ended"))
    steps.append(Step(P.WAITING_FOR_RESOURCES, P.WAITING_FOR_RESOURCES, "the reason for waiting changed"))
    for before, after in combinations(live[:0:-1], 2):
        resumed = before is P.RUNNING
        when = "its launch was requeued" + (", or it is relaunched after a suspension" if resumed else "")
        shortcut = not (resumed and after is P.WAITING_FOR_RESOURCES)
        steps.append(Step(before, after, when, shortcut=shortcut, requeued=True, resumed=resumed))
    steps.append(Step(P.RUNNING, P.RUNNING, "it was suspended, or its suspension ended", resumed=True))
    for before in live[:-1]:
        when = "its maximum runtime passed before its relaunch ran, and retries are left"
        steps.append(Step(before, P.TIMED_OUT, when, retried=True, shortcut=True, resumed=True))
    steps.append(Step(P.RUNNING, P.TIMED_OUT, "the attempt timed out and retries are left", retried=True))
    steps.append(Step(P.FAILED, P.QUEUED, "the next attempt"))
    steps.append(Step(P.TIMED_OUT, P.QUEUED, "the next attempt"))
    return tuple(steps)


STEPS: tuple[Step, ...] = (*_FIRST_RECONCILE, *_CONDITION, *_forward())


def _label(phase: P, retried: bool) -> str:
    return f"{phase.name} (retried)" if retried else phase.name
