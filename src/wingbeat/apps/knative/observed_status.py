"""The observed status of an app, computed from Knative's objects and their pods. Pure."""

from __future__ import annotations

from collections.abc import Iterable

from wingbeat.apps.backend import (
    AppId,
    Observation,
    Replica,
    ReplicaState,
    RevisionPhase,
    RevisionStatus,
)
from wingbeat.apps.knative.objects import NUMBER, VISIBILITY, Object
from wingbeat.plugins.pod import Condition, Pod
from wingbeat.plugins.pod.nodes import node_lost, unreachable

PROXY = "queue-proxy"
"""Knative's own container in each pod."""
CRASH_LOOP_RESTARTS = 2
_CRASHED = ("CrashLoopBackOff", "RunContainerError")
_NO_IMAGE = ("ImagePullBackOff", "ErrImagePull", "InvalidImageName", "ContainerMissing")
_REASONS = {**dict.fromkeys(_CRASHED, "CrashLoop"), **dict.fromkeys(_NO_IMAGE, "ImageMissing")}


def see(app: AppId, service: Object, revisions: Iterable[Object], pods: Iterable[Pod]) -> Observation:
    """`revisions` and `pods` are those of the Service."""
    pods = sorted(pods, key=lambda pod: pod.metadata.name)
    known = sorted((each for each in revisions if each.number), key=lambda each: each.generation)
    replicas = tuple(replica(app, pod) for pod in pods)
    if service.stopped:
        numbers = dict.fromkeys(each.number for each in known)
        retired = tuple(RevisionStatus(number=number, phase=RevisionPhase.RETIRED) for number in numbers)
        return Observation(revisions=retired, replicas=replicas)
    newest = {each.number: each for each in known}
    last = max(newest, default=0)
    serving = _serving(service, known)
    told = tuple(
        _newest(service, each, [pod for pod, one in zip(pods, replicas, strict=True) if one.revision == number])
        if number == last
        else RevisionStatus(number=number, phase=RevisionPhase.READY if number == serving else RevisionPhase.RETIRED)
        for number, each in sorted(newest.items())
    )
    return Observation(
        revisions=told,
        serving=serving,
        replicas=replicas,
        scaling=_scaling(serving, replicas),
        url=service.status.url if VISIBILITY not in service.metadata.labels else "",
    )


def _serving(service: Object, revisions: list[Object]) -> int:
    """The number of the revision that most requests reach."""
    targets = sorted(service.status.traffic, key=lambda target: target.percent)
    name = targets[-1].revision_name if targets else ""
    return next((each.number for each in revisions if each.metadata.name == name), 0)


def _newest(service: Object, revision: Object, pods: list[Pod]) -> RevisionStatus:
    number, own = revision.number, revision.status.condition("Ready")
    if own.status == "True":
        # It has to be reached too.
        route = service.status.condition("RoutesReady")
        if service.settled and route.status == "True":
            lost = "; ".join(unreachable(pod) for pod in pods if node_lost(pod) and not pod.metadata.deletion_timestamp)
            down = lost and all(pod_state(pod)[0] is not ReplicaState.ACTIVE for pod in pods)
            phase = RevisionPhase.DEPLOYING if down else RevisionPhase.READY
            return RevisionStatus(number=number, phase=phase, message=lost)
        failed = service.settled and route.status == "False"
        phase = RevisionPhase.FAILED if failed else RevisionPhase.DEPLOYING
        return RevisionStatus(number=number, phase=phase, reason=route.reason, message=route.message)
    if own.status == "False" and own.reason != "Unschedulable":  # An autoscaler may be adding a node.
        reason, said = _REASONS.get(own.reason, own.reason), _said(own)
        if code := own.reason.removeprefix("ExitCode") if own.reason.startswith("ExitCode") else "":
            printed = said.removeprefix("Container failed with:").strip()
            reason, said = "CrashLoop", _exited(code, printed)
        return RevisionStatus(number=number, phase=RevisionPhase.FAILED, reason=reason, message=said)
    # Knative waits for minutes before it gives up; what its pods say is known at once.
    live = [pod for pod in pods if pod.metadata.deletion_timestamp is None]
    if live and all(crashes := [crash_loop(pod) for pod in live]):
        return RevisionStatus(number=number, phase=RevisionPhase.FAILED, reason="CrashLoop", message=crashes[0])
    states = [pod_state(pod) for pod in live]
    trouble = next((reason for _, reason in states if reason), "")
    if not trouble and any(state is ReplicaState.DEPLOYING for state, _ in states):
        trouble = "waiting for the app to respond on its port"
    return RevisionStatus(number=number, phase=RevisionPhase.DEPLOYING, message=trouble or _said(own))


def crash_loop(pod: Pod) -> str:
    """The last exit of a container that keeps crashing. It stays the same while the container is restarted."""
    for each in pod.status.container_statuses:
        ended = each.state.terminated or each.last_state.terminated
        if each.name != PROXY and not each.ready and each.restart_count >= CRASH_LOOP_RESTARTS and ended:
            return _exited(ended.exit_code, ended.message.strip())
    return ""


def _exited(code: int | str, printed: str) -> str:
    return f"it exited with code {code}" + (f":\n{printed}" if printed else "")


def _said(condition: Condition) -> str:
    return condition.message.strip() or condition.reason


def _scaling(serving: int, replicas: tuple[Replica, ...]) -> str:
    own = [each.state for each in replicas if each.revision == serving]
    if not any(state in (ReplicaState.PENDING, ReplicaState.DEPLOYING) for state in own):
        return ""
    return "up" if ReplicaState.ACTIVE in own else "from-zero"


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
        text = f"{waiting.reason}: {(ended.message if ended else '') or waiting.message}".rstrip(": \n")
        return ReplicaState.FAILED if waiting.reason in _CRASHED else ReplicaState.PENDING, text
    if status.phase == "Running":
        ready = all(each.ready for each in status.container_statuses)
        return (ReplicaState.ACTIVE if ready else ReplicaState.DEPLOYING), ""
    place = status.condition("PodScheduled")
    return ReplicaState.PENDING, _said(place) if place is not None and place.status == "False" else ""
