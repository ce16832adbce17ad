"""How the phase of an action moves, as clients see it: every step there is, and when it is taken.

The rules themselves are in `decide.py`. This table says what comes of them: the simulation fails on a step that is not
here, and on one that is here and never happens. The picture in docs/reference/phases.md is drawn from it.
"""

from __future__ import annotations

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

    @property
    def name(self) -> str:
        """`RUNNING > FAILED (retried)`."""
        was = "NEW" if self.before is None else _label(self.before, self.before.terminal)
        return f"{was} > {_label(self.after, self.retried)}"


_FIRST_LOOK = (
    Step(None, P.QUEUED, "it was created"),
    Step(None, P.WAITING_FOR_RESOURCES, "another action computes the same cached outputs"),
    Step(None, P.INITIALIZING, "a server that ended at once had launched it", shortcut=True),
    Step(None, P.RUNNING, "a server that ended at once had launched it", shortcut=True),
    Step(None, P.FAILED, "the same, and it failed and has attempts left", retried=True, shortcut=True),
    Step(None, P.PAUSED, "it is a condition"),
    Step(None, P.SUCCEEDED, "its outputs were in the cache, or a condition was answered at once"),
    Step(None, P.FAILED, "its specification can never run"),
    Step(None, P.TIMED_OUT, "the time of a condition was over at the first look"),
    Step(None, P.ABORTED, "it was aborted before the engine looked at it"),
)
_CONDITION = (
    Step(P.PAUSED, P.SUCCEEDED, "a signal came"),
    Step(P.PAUSED, P.TIMED_OUT, "no signal came in time"),
    Step(P.PAUSED, P.ABORTED, "its run or its parent was aborted"),
)


def _forward() -> tuple[Step, ...]:
    """From each live phase of a task to every later one: what is quick is not seen in between."""
    steps = []
    live = (P.QUEUED, P.WAITING_FOR_RESOURCES, P.INITIALIZING, P.RUNNING)
    why = {
        P.QUEUED: "the machine let it down, or the server was restarted: it starts again in the same attempt",
        P.WAITING_FOR_RESOURCES: "it waits for CPUs, memory, GPUs or the cache, and says for what",
        P.INITIALIZING: "its process is being started",
        P.RUNNING: "its process runs",
    }
    for index, before in enumerate(live):
        for after in live[index + 1 :]:
            steps.append(Step(before, after, why[after], shortcut=after is not live[index + 1]))
        steps.append(Step(before, P.QUEUED, why[P.QUEUED]))
        quick = before is not P.RUNNING
        steps.append(Step(before, P.SUCCEEDED, "it has its outputs", shortcut=quick))
        steps.append(Step(before, P.FAILED, "it failed for good, or in its last attempt", shortcut=quick))
        steps.append(Step(before, P.FAILED, "it failed and has attempts left", retried=True, shortcut=quick))
        steps.append(Step(before, P.TIMED_OUT, "a limit on time was passed"))
        steps.append(Step(before, P.ABORTED, "its run or its parent was aborted, or its parent ended"))
    steps.append(Step(P.WAITING_FOR_RESOURCES, P.WAITING_FOR_RESOURCES, "it waits for something else now"))
    steps.append(Step(P.RUNNING, P.TIMED_OUT, "the attempt ran too long and others are left", retried=True))
    steps.append(Step(P.FAILED, P.QUEUED, "the next attempt"))
    steps.append(Step(P.TIMED_OUT, P.QUEUED, "the next attempt"))
    return tuple(steps)


STEPS: tuple[Step, ...] = (*_FIRST_LOOK, *_CONDITION, *_forward())


def _label(phase: P, retried: bool) -> str:
    return f"{phase.name} (retried)" if retried else phase.name
