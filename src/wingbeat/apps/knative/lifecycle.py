"""One app on Knative: from what is wanted and what the cluster has, to the next writes and the status. Pure.

Knative makes a revision only from the Service's current template, recreates that revision if it is deleted, and lets
any request wake a revision that has a route. Hence:

- A stop replaces the template by one that cannot become a pod. Once Knative has that revision, all others are deleted.
- A revision that is needed and missing is made again, by writing its template until Knative has it. The newest is last.

The garbage collector would delete a revision's pods with their long grace period, and the kubelet does not shorten a
pre-stop hook that has begun, which takes 30 seconds. So a stop first makes the Service a second owner of the pods. They
then outlive their ReplicaSet, and are deleted with a short grace period when nothing can replace them.

Invariants:

- A stopped app has no revision that can run its code, once `Plan.status.stopping` is false.
- A revision with another protection than it should have is made again, and deleted once it has no route.
- Only a revision that has answered is given traffic.
- The revision of the current template is never deleted.
- A plan depends on no earlier one. It may be applied in part or twice, and from a view that lags behind the cluster.
"""

from __future__ import annotations

from collections.abc import Sequence

import msgspec
from msgspec.structs import replace

from wingbeat.apps.backend import AppId, Observation, Revision, RevisionPhase
from wingbeat.apps.knative import observed_status, restarts
from wingbeat.apps.knative.objects import GRACE, INITIAL, Object, protection_of
from wingbeat.apps.knative.template import Json
from wingbeat.plugins.pod import Pod

STOP_GRACE_SECONDS = 1
"""For the pods of a stopped app. Knative's pre-stop hook would use up to 30 seconds of a longer one, before the app
gets SIGTERM. The kubelet always leaves a container two more seconds after that signal."""


class Observed(msgspec.Struct, frozen=True):
    """An app's objects in the cluster. Each kind comes from a watch of its own."""

    service: Object | None = None
    revisions: Sequence[Object] = ()
    pods: Sequence[Pod] = ()


class Plan(msgspec.Struct, frozen=True, kw_only=True):
    template: Revision | None = None
    """The one whose template the Service is to have. None is the template of a stop."""
    replaces: bool = False
    """Whether another revision can serve while that one starts."""
    traffic: list[Json] = []
    """The Service's `spec.traffic`. Empty leaves it to Knative, which chooses the last revision that became ready."""
    adopt: tuple[str, ...] = ()
    """Names of pods that get the Service as another owner, before any revision is deleted."""
    delete: tuple[str, ...] = ()
    """Names of Knative's revisions."""
    marks: dict[str, str] = {}
    """The new `restarts.MARK` of Knative's revisions, by name."""
    grace: dict[str, int] = {}
    """The grace periods with which to delete pods, by name. Some are already terminating, with a longer one."""
    status: Observation = Observation()


def plan(app: AppId, wanted: Revision | None, observed: Observed) -> Plan:
    """`wanted` is the newest revision, with the others that it names; None stops the app."""
    service = observed.service or Object()
    revisions = sorted(observed.revisions, key=lambda each: each.generation)
    revisions = [each for each in revisions if each.metadata.deletion_timestamp is None]
    status = observed_status.see(app, service, revisions, observed.pods) if observed.service else Observation()
    if wanted is None:
        return _stop(revisions, observed.pods, status)
    own = [each for each in revisions if _is_usable(each, wanted)]
    answered = {each.number: each for each in own if service.routes_to(each) or each.is_ready}
    needed = _needed(wanted, answered)
    protection = {number: protection_of(each.template) for number, each in needed.items()}
    latest = {each.number: each for each in own if each.protection == protection.get(each.number, each.protection)}
    template = _next_template(wanted, needed, latest, answered, observed.pods)
    traffic = _traffic(wanted, answered)
    in_use = {latest[number].metadata.name for number in needed if number in latest}
    in_use |= {answered[number].metadata.name for number in needed if number in answered}
    if wanted.restart:
        status = replace(status, restart=restarts.progress(wanted.restart, service, own, observed.pods))
    return Plan(
        template=template,
        replaces=bool(answered),
        traffic=traffic,
        delete=tuple(each.metadata.name for each in revisions[:-1] if _is_left_over(each, service, in_use, wanted)),
        marks=restarts.marks(wanted.restart, service, own, observed.pods),
        grace=_shorter_grace(observed.pods, stopped=False),
        status=_awaiting_shares(status, wanted, service, latest, observed.pods),
    )


def _stop(revisions: list[Object], pods: Sequence[Pod], status: Observation) -> Plan:
    """Knative never returns to an earlier template, so what came before a stop's revision stays deleted."""
    last_stop = max((index for index, each in enumerate(revisions) if each.is_stop), default=0)
    doomed = tuple(each.metadata.name for each in revisions[:last_stop])
    live = [pod for each in revisions[:last_stop] for pod in observed_status.live_pods(each, pods)]
    adopt = tuple(pod.metadata.name for pod in live if _owners(pod) == {"ReplicaSet"})
    return Plan(adopt=adopt, delete=doomed, grace=_shorter_grace(pods, stopped=True), status=status)


def _owners(pod: Pod) -> set[str]:
    return {each.kind for each in pod.metadata.owner_references}


def _is_usable(revision: Object, wanted: Revision) -> bool:
    """Up to 0.4, a stop made a revision without replicas, which Knative calls ready although it has never run."""
    asked_for_zero = INITIAL in wanted.template.get("metadata", {}).get("annotations", {})
    return revision.number > 0 and (revision.metadata.annotations.get(INITIAL) != "0" or asked_for_zero)


def _fallback_number(wanted: Revision) -> int:
    return wanted.fallback.number if wanted.fallback else 0


def _needed(wanted: Revision, answered: dict[int, Object]) -> dict[int, Revision]:
    """The revisions that must exist, in the order in which to make them."""
    older = list(wanted.others)
    if wanted.fallback and wanted.number not in answered:
        older.insert(0, wanted.fallback)
    return {each.number: each for each in (*older, wanted)}


def _next_template(
    wanted: Revision,
    needed: dict[int, Revision],
    latest: dict[int, Object],
    answered: dict[int, Object],
    pods: Sequence[Pod],
) -> Revision:
    """The revision that served before a stop starts alone, so that one which failed cannot take its room."""
    for number, revision in needed.items():
        if number not in latest:
            return revision
        restoring = number == _fallback_number(wanted) and number not in answered and wanted.number not in latest
        if restoring and observed_status.is_starting(latest[number], pods):
            return revision
    return wanted


def _main(wanted: Revision, answered: dict[int, Object]) -> int:
    """The revision for the traffic that no share claims; 0 if none can have it."""
    if wanted.number in answered:
        return wanted.number
    # A revision can answer and be superseded before the server has recorded either.
    shared = {share.revision for share in wanted.shares} - {_fallback_number(wanted)}
    return max((number for number in answered if number not in shared), default=0)


def _traffic(wanted: Revision, answered: dict[int, Object]) -> list[Json]:
    """Knative changes no route while any of its targets is not ready, so a share waits for its revision."""
    main = _main(wanted, answered)
    knatives_choice = max(answered.values(), key=lambda each: each.generation).number if answered else 0
    if not wanted.shares and main == knatives_choice:
        return []
    shares = [share for share in wanted.shares if share.revision in answered and answered[share.revision].is_ready]
    if not main:
        main = max(shares, key=lambda share: share.percent).revision if any(each.percent for each in shares) else 0
    if not main:
        return [{"revisionName": f"{wanted.label[:50].rstrip('-')}-not-ready", "percent": 100}]
    targets: list[Json] = []
    for share in shares:
        target = {"revisionName": answered[share.revision].metadata.name, "percent": share.percent}
        if share.revision == main:
            target["percent"] = 0
        if share.tag or target["percent"]:
            targets.append(target | ({"tag": share.tag} if share.tag else {}))
    rest = 100 - sum(each["percent"] for each in targets)
    return [*targets, {"revisionName": answered[main].metadata.name, "percent": rest}]


def _is_left_over(revision: Object, service: Object, in_use: set[str], wanted: Revision) -> bool:
    """Knative keeps the pods of a revision that never had a route. One that has served it drains and scales down,
    but any pod could wake it through the activator, so it stays only with the protection of the newest."""
    if revision.metadata.name in in_use or service.routes_to(revision) or not (revision.number or revision.is_stop):
        return False
    never_ran = revision.is_stop or revision.metadata.annotations.get(INITIAL) == "0"
    exposed = protection_of(wanted.template) not in ("", revision.protection)
    return exposed or never_ran or not revision.is_ready or not revision.was_routed


def _shorter_grace(pods: Sequence[Pod], *, stopped: bool) -> dict[str, int]:
    """Knative uses the long timeout for streams as the grace period too."""
    found = {}
    for pod in pods:
        limit = str(STOP_GRACE_SECONDS) if stopped else pod.metadata.annotations.get(GRACE, "")
        if limit.isdecimal() and (pod.metadata.deletion_grace_period_seconds or 0) > int(limit):
            found[pod.metadata.name] = int(limit)
        elif pod.metadata.deletion_timestamp is None and _owners(pod) == {"Service"}:  # Also if a start has followed.
            found[pod.metadata.name] = STOP_GRACE_SECONDS
    return found


def _awaiting_shares(
    status: Observation, wanted: Revision, service: Object, latest: dict[int, Object], pods: Sequence[Pod]
) -> Observation:
    """The app is not ready while a revision of its traffic split is on its way. One that has failed is named."""
    if not status.revisions or (newest := status.revisions[-1]).phase is not RevisionPhase.READY:
        return status
    for other in wanted.others:
        found = latest.get(other.number)
        if found is not None and service.routes_to(found):
            continue
        if found is None or found.is_ready or observed_status.is_starting(found, pods):
            newest = replace(newest, phase=RevisionPhase.DEPLOYING, message=f"waiting for revision {other.number}")
            break
        note = f"revision {other.number} is not ready, so it gets no traffic"
        newest = replace(newest, message="; ".join(filter(None, (newest.message, note))))
    return replace(status, revisions=(*status.revisions[:-1], newest))
