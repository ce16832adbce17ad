"""What there is to see of an app, from what its supervisor knows."""

from __future__ import annotations

import msgspec

from wingbeat.apps.backend import Observation, ReplicaState, Revision, RevisionPhase, RevisionStatus
from wingbeat.apps.backend import Replica as SeenReplica
from wingbeat.apps.local.commands import is_function
from wingbeat.apps.local.reach import parts
from wingbeat.apps.local.replica import Replica
from wingbeat.apps.local.state import AppState
from wingbeat.apps.local.troubles import Trouble, Troubles


class Sight(msgspec.Struct, frozen=True, kw_only=True):
    state: AppState
    replicas: list[Replica]
    troubles: Troubles
    serving: Revision | None
    """The one that the data plane leads requests to."""
    waking: bool
    """A request has brought the app back from zero, and waits."""
    no_redirects: str
    """Why replicas have no ports of their own; empty when they have."""
    fixed: frozenset[int]
    """Revisions that can listen at one port only."""


def observation(sight: Sight) -> Observation:
    state, serving = sight.state, sight.serving
    others = state.wanted.others if state.wanted else ()
    revisions = {revision.number: revision for revision in (*others, serving, state.serving, state.wanted) if revision}
    return Observation(
        revisions=tuple(_status(revisions[number], sight) for number in sorted(revisions)),
        serving=serving.number if serving else 0,
        replicas=tuple(
            SeenReplica(
                app=state.app,
                revision=replica.revision.number,
                name=replica.name,
                state=replica.state,
                reason=replica.reason,
                started_at=replica.started_at,
            )
            for replica in sight.replicas
        ),
        scaling="from-zero" if sight.waking else _scaling(sight),
        requests=state.requests,
        last_wake=state.last_wake,
    )


def _scaling(sight: Sight) -> str:
    if sight.serving is None:
        return ""
    theirs = [x for x in sight.replicas if x.revision.number == sight.serving.number]
    if any(x.leaving for x in theirs):
        return "down"
    return "up" if len([x for x in theirs if x.state is ReplicaState.ACTIVE]) < sight.state.count else ""


def _status(revision: Revision, sight: Sight) -> RevisionStatus:
    def status(phase: RevisionPhase, reason: str = "", message: str = "") -> RevisionStatus:
        return RevisionStatus(number=revision.number, phase=phase, reason=reason, message=message)

    if sight.state.stopped:
        return status(RevisionPhase.RETIRED)
    there = [x for x in sight.replicas if x.revision.number == revision.number and not x.leaving]
    trouble = sight.troubles.of(revision.number)
    if trouble is not None and trouble.failed and not any(x.state is ReplicaState.ACTIVE for x in there):
        return status(RevisionPhase.FAILED, trouble.reason, trouble.message)
    if sight.serving is not None and sight.serving.number == revision.number:
        return status(RevisionPhase.READY, "", _hindrance(there, trouble, sight) or _but(revision, sight))
    if trouble is not None:
        return status(RevisionPhase.DEPLOYING, "Restarting", trouble.message)
    shared = revision.number in parts(0, sight.state.wanted)
    if shared and (not sight.state.count or any(x.state is ReplicaState.ACTIVE for x in there)):
        return status(RevisionPhase.READY)
    waits_for = next((x.reason for x in there if x.reason and x.state is not ReplicaState.ACTIVE), "")
    starting = any(x.state is not ReplicaState.PENDING for x in there)
    return status(RevisionPhase.DEPLOYING if starting else RevisionPhase.PENDING, "", waits_for)


def _hindrance(there: list[Replica], trouble: Trouble | None, sight: Sight) -> str:
    """Why a revision that works has no replica now, though it shall have one."""
    if not sight.state.count or any(x.state is ReplicaState.ACTIVE for x in there):
        return ""
    lost = [x.reason for x in there if x.unreachable]
    waits_for = next((x.reason for x in there if x.reason and not x.unreachable), "")
    return "; ".join(filter(None, (*lost, waits_for))) or (trouble.message if trouble else "")


def _but(revision: Revision, sight: Sight) -> str:
    """What people should know of a revision that is ready."""
    others = parts(revision.number, sight.state.wanted)
    if revision.number in sight.fixed and (revision.scale.maximum > 1 or others):
        why = f"limited to one replica: {sight.no_redirects}"
        if is_function(revision):
            return f"{why}, and its server function does not listen through Python's socket module"
        return f"{why}. Pass the port in its command, as in args='... --port {revision.port}'"
    if sum(others.values()) == 100:
        return (
            f"no traffic is routed to revision {revision.number}; see: wingbeat apps traffic "
            f"{revision.app.for_wingbeat}"
        )
    return ""
