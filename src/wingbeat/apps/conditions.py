"""What is told of an app: rules from what shall be and what is to a status, and the history of it.

Clients look at the last condition only, so it has to tell the newest revision's fate, even while an older one serves.
"""

from __future__ import annotations

import datetime as dt
import re

import msgspec
from flyteidl2.app.app_definition_pb2 import Status

from wingbeat.apps.backend import AppId, Observation, ReplicaState, RevisionPhase, RevisionStatus
from wingbeat.plugins.common.pulls import with_build_advice
from wingbeat.sdk.text import advice

MAX_HISTORY = 50
"""Conditions kept for each app; the newest ones."""

S = Status.DeploymentStatus
_FAILURES = {
    "CrashLoop": Status.CRASH_LOOP,
    "OutOfMemory": Status.OOM_KILLED,
    "SecretNotFound": Status.SECRET_MOUNT_ERROR,
    "ImageMissing": Status.IMAGE_PULL_ERROR,
}
_DEADLINE, _BEFORE = "ProgressDeadlineExceeded: ", "; until then: "
_SCALING = {
    "up": (Status.SCALING_UP, "running; more replicas are starting"),
    "down": (Status.SCALING_DOWN, "running; replicas are let go"),
    "from-zero": (Status.SCALING_FROM_ZERO, "waking up"),
}
WAITING, STARTING, IDLE = "waiting to be started", "starting", "idle: the next request starts it"


class Told(msgspec.Struct, frozen=True):
    """A status (`flyteidl2.app.Status.DeploymentStatus`), its substate and a sentence for people."""

    status: int
    substate: int = Status.SUBSTATE_UNSPECIFIED
    message: str = ""
    note: str | None = None
    """What the message says beyond the status. None: all of it."""

    def noting(self, *notes: str) -> Told:
        """With these appended to the message and the note."""
        note = self.message if self.note is None else self.note
        message, note = ("; ".join(filter(None, (text, *notes))) for text in (self.message, note))
        return Told(self.status, self.substate, message, note)


class Condition(msgspec.Struct, frozen=True, kw_only=True):
    at: dt.datetime
    """Since when the app is in this status."""
    status: int
    substate: int = 0
    message: str = ""
    revision: int = 0
    deployment_id: str = ""
    actor: str = ""
    """Who brought it about; empty when nobody did."""
    note: str | None = None
    """What the message says beyond the status."""
    served: int | None = None
    """The revision that serves, or last did; 0 is none. Earlier releases did not store it."""


def last_served(history: list[Condition]) -> int:
    """The revision that a start restores; 0 is none."""
    for condition in reversed(history):
        if condition.served is not None:
            return condition.served
        if condition.status == S.DEPLOYMENT_STATUS_ACTIVE:
            return condition.revision
    return 0


def still_crashes(last: Condition, told: Told, revision: int, seen: Observation) -> bool:
    """Whether the `last` condition, a crash loop of the newest revision, stands in place of what is `told` now.

    Only a replica that answers ends a crash loop. One that is merely starting again, or gone, does not."""
    if (last.status, last.revision) != (S.DEPLOYMENT_STATUS_FAILED, revision):
        return False
    if last.substate not in (Status.CRASH_LOOP, Status.OOM_KILLED):
        return False
    states = {each.state for each in seen.replicas if each.revision == revision} - {ReplicaState.DRAINING}
    if told.status == S.DEPLOYMENT_STATUS_FAILED:
        return not states and last.substate == Status.OOM_KILLED  # Its replica knew more.
    return ReplicaState.ACTIVE not in states


def with_cause(last: Condition, told: Told, revision: int) -> Told:
    """Knative reports a rollout that it has given up only as late, and removes the pods that said why. Without
    them it calls the revision starting again."""
    if told.status == S.DEPLOYMENT_STATUS_DEPLOYING and _DEADLINE in last.message and last.revision == revision:
        return Told(last.status, last.substate, last.message, last.note)
    if told.status != S.DEPLOYMENT_STATUS_FAILED or _DEADLINE not in told.message or last.revision != revision:
        return told
    if _DEADLINE in last.message:
        cause = last.message.partition(_BEFORE)[2]
    elif last.status in (S.DEPLOYMENT_STATUS_DEPLOYING, S.DEPLOYMENT_STATUS_FAILED):
        cause = re.sub(r"^revision \d+ keeps [^;]*(; |$)", "", last.note or "")
    else:
        cause = ""
    substate = Status.IMAGE_PULL_ERROR if re.match(r"\w*Image\w*:", cause) else told.substate
    return Told(told.status, substate, told.message + _BEFORE + cause) if cause else told


def judge(app: AppId, running: bool, revision: int, seen: Observation) -> Told:
    """What to tell of the app, whose newest revision shall run, or which shall be stopped."""
    if not running:
        return Told(S.DEPLOYMENT_STATUS_STOPPED, message=f"stopped; {advice.START_APP(app, app=app.name)}", note="")
    newest = next((r for r in seen.revisions if r.number == revision), None)
    # What is stopped or replaced is told of as such above; until it starts again there is nothing new to tell.
    if newest is None or newest.phase is RevisionPhase.RETIRED:
        return Told(S.DEPLOYMENT_STATUS_PENDING, message=WAITING, note="")
    if newest.phase is RevisionPhase.READY:
        return Told(S.DEPLOYMENT_STATUS_ACTIVE, *_ready(seen), note="").noting(newest.message)
    text = _sentence(newest)
    if 0 < seen.serving < revision:
        # In front: lines of a log may be what ends the text.
        text = "; ".join(filter(None, (_stand_in(seen), text)))
    if newest.phase is RevisionPhase.FAILED:
        return Told(S.DEPLOYMENT_STATUS_FAILED, _FAILURES.get(newest.reason, Status.SUBSTATE_UNSPECIFIED), text)
    if newest.phase is RevisionPhase.DEPLOYING:
        return Told(S.DEPLOYMENT_STATUS_DEPLOYING, Status.INITIALIZING, text or STARTING, text)
    return Told(S.DEPLOYMENT_STATUS_PENDING, message=text or WAITING, note=text)


def _stand_in(seen: Observation) -> str:
    """The revision that has the traffic may be down too, as when both lack their database."""
    states = {each.state for each in seen.replicas if each.revision == seen.serving}
    if ReplicaState.ACTIVE not in states and states - {ReplicaState.DRAINING, ReplicaState.STOPPED}:
        return f"revision {seen.serving} keeps the traffic, but has no ready replica"
    return f"revision {seen.serving} keeps serving"


def _ready(seen: Observation) -> tuple[int, str]:
    if any(replica.state is ReplicaState.ACTIVE for replica in seen.replicas):
        return _SCALING.get(seen.scaling, (Status.RUNNING, "running"))
    return _SCALING["from-zero"] if seen.scaling in ("up", "from-zero") else (Status.SCALED_TO_ZERO, IDLE)


def _sentence(status: RevisionStatus) -> str:
    return with_build_advice(": ".join(filter(None, (status.reason, status.message))))


def extend(
    history: list[Condition],
    told: Told,
    at: dt.datetime,
    *,
    revision: int,
    deployment_id: str,
    actor: str = "",
    served: int | None = None,
) -> list[Condition]:
    """`history` (newest last) with what is told now. The same status of the same revision stays one condition, which
    keeps its time: an app that wakes and sleeps a hundred times a day does not push out why it failed yesterday.
    Without `served`, that stays as it was."""
    last = history[-1] if history else None
    new = Condition(
        at=at,
        status=told.status,
        substate=told.substate,
        message=told.message,
        revision=revision,
        deployment_id=deployment_id,
        actor=actor,
        note=told.noting().note,
        served=last_served(history) if served is None else served,
    )
    if last is None or (last.status, last.revision) != (new.status, new.revision):
        # Never before the one it follows, whatever the clock does.
        new = msgspec.structs.replace(new, at=max(at, last.at)) if last else new
        return [*history, new][-MAX_HISTORY:]
    return [*history[:-1], msgspec.structs.replace(new, at=last.at, actor=last.actor)]
