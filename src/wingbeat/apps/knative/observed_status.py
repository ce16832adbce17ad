"""The observed status of an app, computed from Knative's objects and their pods. Pure."""

from __future__ import annotations

from collections.abc import Iterable
from typing import NamedTuple

from wingbeat.apps.backend import (
    AppId,
    Observation,
    Replica,
    ReplicaState,
    RevisionPhase,
    RevisionStatus,
)
from wingbeat.apps.knative.objects import GROUP, LEAST, NUMBER, VISIBILITY, Object
from wingbeat.plugins.pod import Condition, Pod
from wingbeat.plugins.pod.ending import last_words
from wingbeat.plugins.pod.nodes import node_lost, unreachable

PROXY = "queue-proxy"
"""Knative's own container in each pod."""
REVISION = f"{GROUP}/revision"
"""A label of a pod: the name of Knative's revision."""
CRASH_LOOP_RESTARTS = 2
_EXIT, _UNSCHEDULABLE = "ExitCode", "Unschedulable"
_NO_TARGET = ("RevisionMissing", "ConfigurationMissing")
"""A Route's reasons while any of its revisions is missing or not ready, which may be an earlier one."""
_CRASHED = ("CrashLoopBackOff", "RunContainerError")
_NO_IMAGE = ("ImagePullBackOff", "ErrImagePull", "InvalidImageName", "ContainerMissing")
_REASONS = {**dict.fromkeys(_CRASHED, "CrashLoop"), **dict.fromkeys(_NO_IMAGE, "ImageMissing")}


def see(app: AppId, service: Object, revisions: Iterable[Object], pods: Iterable[Pod]) -> Observation:
    """`revisions` and `pods` are those of the Service."""
    pods, revisions = sorted(pods, key=lambda pod: pod.metadata.name), list(revisions)
    known = sorted((each for each in revisions if each.number), key=lambda each: each.generation)
    replicas = tuple(replica(app, pod) for pod in pods)
    if service.stopped:
        numbers = dict.fromkeys(each.number for each in known)
        retired = tuple(RevisionStatus(number=number, phase=RevisionPhase.RETIRED) for number in numbers)
        return Observation(revisions=retired, replicas=replicas, stopping=_may_run(service, revisions))
    newest = {each.number: each for each in known}
    last, serving = max(newest, default=0), _serving(service, known)
    told = tuple(
        _newest(service, each, live_pods(each, pods))
        if number == last
        else RevisionStatus(number=number, phase=RevisionPhase.READY if number == serving else RevisionPhase.RETIRED)
        for number, each in sorted(newest.items())
    )
    return Observation(
        revisions=told,
        serving=serving,
        replicas=replicas,
        scaling=_scaling(newest.get(serving), replicas),
        url=service.status.url if VISIBILITY not in service.metadata.labels else "",
    )


def _may_run(service: Object, revisions: list[Object]) -> bool:
    """Whether a stopped Service has a revision with the app's code, or Knative may yet make one."""
    current = service.status.observed_generation == service.metadata.generation
    stops = {each.metadata.name for each in revisions if each.is_stop}
    return not current or service.status.latest_created_revision_name not in stops or len(stops) < len(revisions)


def _serving(service: Object, revisions: list[Object]) -> int:
    """The number of the revision for the requests that no share claims. Its target is the last without a tag."""
    names = [target.revision_name for target in service.status.traffic if not target.tag]
    return next((each.number for each in revisions if each.metadata.name in names[-1:]), 0)


def live_pods(revision: Object, pods: Iterable[Pod]) -> list[Pod]:
    return [
        pod
        for pod in pods
        if pod.metadata.labels.get(REVISION, "") == revision.metadata.name
        and pod.metadata.deletion_timestamp is None
        and pod.status.phase not in ("Failed", "Succeeded")
    ]


def is_starting(revision: Object, pods: Iterable[Pod]) -> bool:
    """Whether a revision that is not ready may still become so by itself, without more room in the cluster."""
    unschedulable = revision.status.condition("Ready").reason == _UNSCHEDULABLE
    return not unschedulable and _failure(revision, live_pods(revision, pods)) is None


def _newest(service: Object, revision: Object, pods: list[Pod]) -> RevisionStatus:
    """`pods` are its live ones. They decide where they can, because Knative's conditions lag behind them."""

    def status(phase: RevisionPhase, message: str = "", reason: str = "") -> RevisionStatus:
        return RevisionStatus(number=revision.number, phase=phase, reason=reason, message=message)

    if failure := _failure(revision, pods):
        return status(RevisionPhase.FAILED, failure.message, failure.reason)
    states = [pod_state(pod) for pod in pods]
    active = any(state is ReplicaState.ACTIVE for state, _ in states)
    if not active and not revision.is_ready:
        trouble = next((reason for _, reason in states if reason), "")
        if not trouble and any(state is ReplicaState.DEPLOYING for state, _ in states):
            trouble = "waiting for the app to respond on its port"
        return status(RevisionPhase.DEPLOYING, trouble or revision.status.condition("Ready").message.strip())
    route = service.status.condition("RoutesReady")
    current = service.status.observed_generation == service.metadata.generation
    if current and route.status == "False" and route.reason not in _NO_TARGET:
        return status(RevisionPhase.FAILED, route.message, route.reason)
    if not current or route.status != "True" or not service.routes_to(revision):
        return status(RevisionPhase.DEPLOYING, "waiting for Knative to route requests to it")
    lost = "; ".join(unreachable(pod) for pod in pods if node_lost(pod))
    return status(RevisionPhase.DEPLOYING if lost and not active else RevisionPhase.READY, lost)


class Failure(NamedTuple):
    reason: str
    message: str


def _failure(revision: Object, pods: list[Pod]) -> Failure | None:
    """`pods` are its live ones. Knative reports a container's first exit, and keeps that until a pod is ready."""
    if any(pod_state(pod)[0] is ReplicaState.ACTIVE for pod in pods):
        return None
    if pods and all(crashes := [crash_loop(pod) for pod in pods]):
        return crashes[0]
    own = revision.status.condition("Ready")
    if own.status != "False" or own.reason == _UNSCHEDULABLE:  # An autoscaler may be adding a node.
        return None
    if not own.reason.startswith(_EXIT):
        return Failure(_REASONS.get(own.reason, own.reason), _said(own))
    printed = _said(own).removeprefix("Container failed with:").strip()
    return None if pods else Failure("CrashLoop", _exited(own.reason.removeprefix(_EXIT), printed))


def refusal_or_deadline(revision: Object) -> str:
    """What Knative says of a revision whose pods cannot be made, or take too long; no pod shows that."""
    own = revision.status.condition("Ready")
    return _said(own) if own.status == "False" and not own.reason.startswith(_EXIT) else ""


def crash_loop(pod: Pod) -> Failure | None:
    """The last exit of a container that keeps crashing. It stays the same while the container is restarted.

    Knative moves the readiness probe to its own container, so the app's counts as ready whenever it runs."""
    ready = pod.status.condition("Ready")
    if pod_state(pod)[0] is ReplicaState.ACTIVE:
        return None
    for each in pod.status.container_statuses:
        ended = each.state.terminated or each.last_state.terminated
        if each.name == PROXY or each.restart_count < CRASH_LOOP_RESTARTS or ended is None:
            continue
        unready_since = ready.last_transition_time if ready else None
        had_served = unready_since and ended.started_at and unready_since > ended.started_at
        if had_served and each.state.waiting is None:
            continue
        if ended.reason == "OOMKilled":
            return Failure("OutOfMemory", "it exceeded its memory limit; raise it with Resources(memory=...)")
        return Failure("CrashLoop", _exited(ended.exit_code, "\n".join(last_words(ended))))
    return None


def _exited(code: int | str, printed: str) -> str:
    killed = " (SIGKILL, usually for lack of memory)" if str(code) == "137" else ""
    return f"it exited with code {code}{killed}" + (f":\n{printed}" if printed else "")


def _said(condition: Condition) -> str:
    return condition.message.strip() or condition.reason


def _scaling(serving: Object | None, replicas: tuple[Replica, ...]) -> str:
    if serving is None:
        return ""
    own = {each.state for each in replicas if each.revision == serving.number}
    if ReplicaState.ACTIVE in own:
        return "up" if own & {ReplicaState.PENDING, ReplicaState.DEPLOYING} else ""
    has_minimum = serving.metadata.annotations.get(LEAST, "0") != "0"
    return "from-zero" if has_minimum or own & {ReplicaState.PENDING, ReplicaState.DEPLOYING} else ""


def replica(app: AppId, pod: Pod) -> Replica:
    state, reason = pod_state(pod)
    text = pod.metadata.labels.get(NUMBER, "")
    return Replica(
        app=app,
        revision=int(text) if text.isdigit() else 0,
        name=pod.metadata.name,
        state=state,
        reason=reason,
        started_at=pod.metadata.creation_timestamp,
    )


def pod_state(pod: Pod) -> tuple[ReplicaState, str]:
    status = pod.status
    own = [each for each in status.container_statuses if each.name != PROXY]
    if pod.metadata.deletion_timestamp is not None:
        return ReplicaState.DRAINING, ""
    if node_lost(pod):  # Only its kubelet would update the containers' status.
        return ReplicaState.FAILED, unreachable(pod)
    if status.phase == "Succeeded":
        return ReplicaState.STOPPED, "its containers have terminated"
    if status.phase == "Failed":
        ended = next((each.state.terminated for each in own if each.state.terminated), None)
        return ReplicaState.FAILED, status.reason or (ended.reason if ended else "")
    waiting = next((each.state.waiting for each in own if each.state.waiting and each.state.waiting.reason), None)
    if waiting is not None and waiting.reason not in ("ContainerCreating", "PodInitializing"):
        ended = next((each.last_state.terminated for each in own if each.last_state.terminated), None)
        detail = _exited(ended.exit_code, "\n".join(last_words(ended))) if ended else waiting.message
        text = f"{waiting.reason}: {detail}".rstrip(": \n")
        return ReplicaState.FAILED if waiting.reason in _CRASHED else ReplicaState.PENDING, text
    if status.phase == "Running":
        ready = all(each.ready for each in status.container_statuses)
        return (ReplicaState.ACTIVE if ready else ReplicaState.DEPLOYING), ""
    place = status.condition("PodScheduled")
    return ReplicaState.PENDING, _said(place) if place is not None and place.status == "False" else ""
