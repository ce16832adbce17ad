"""What the state of a pod means for its action. Pure: a pod, the time and the grace periods in, a verdict out.

The rules are those of Flyte's executor, and where it blames the wrong one they are mended: what the cluster did to a
pod (eviction, preemption, a node that went) is a system failure, only the primary container decides about the task,
and errors carry the exit code and the last lines that the container printed.
"""

from __future__ import annotations

import datetime as dt
import re

import msgspec

from wingbeat.plugins.attempt.outcome import CRASHES, DISK_LIMIT, Exit, exit_outcome
from wingbeat.plugins.attempt.outcome import OOM_KILLED as OOM_KILLED
from wingbeat.plugins.common.pulls import with_build_advice
from wingbeat.plugins.common.quantities import parse_quantity
from wingbeat.plugins.pod.copilot import uploaded
from wingbeat.plugins.pod.nodes import node_lost, unreachable
from wingbeat.plugins.pod.pods import UPLOADER, Condition, ContainerStatus, Pod, Terminated, Waiting
from wingbeat.plugins.pod.settings import PodSettings
from wingbeat.resources import LOG_TAIL, ErrorInfo, ErrorKind, PluginPhase

INTERRUPTED = "Interrupted"
PENDING_TIMEOUT = "PodPendingTimeout"
KILLED_CODES = (137, 247)
"""Exit codes of what was ended with SIGKILL."""
_UNSEEN = ("Unknown", "ContainerStatusUnknown")
"""Reasons that nodes give for containers that were there before they started anew."""
_BY_THE_CLUSTER = ("Shutdown", "Terminated", "NodeShutdown", "NodeAffinity", "NodeLost", "Evicted", "Preempting")
_STARTING = ("ContainerCreating", "PodInitializing", "ErrImagePull", "")
STARTING = "the pod's containers are being created"
_OWN_DISK_LIMIT = re.compile(r"ephemeral local storage usage exceeds|local ephemeral storage limit|Usage of EmptyDir")
"""The kubelet's messages for a pod, a container and a volume over its own limit, as opposed to node pressure."""
_RATE_LIMIT = "429 Too Many Requests"


class Verdict(msgspec.Struct, frozen=True, kw_only=True):
    """With `ended` the files that the task has left decide; `error` is for where there are none."""

    phase: PluginPhase
    reason: str = ""
    error: ErrorInfo | None = None
    ended: bool = False
    occurred_at: dt.datetime | None = None
    recheck: float | None = None
    """Seconds until a grace period is over."""
    logs: bool = False
    shared: bool = False
    """As in `Exit`."""


def classify(pod: Pod, primary: str, settings: PodSettings, now: dt.datetime) -> Verdict:
    """`primary` is the name of the container whose end is the task's."""
    status = pod.status
    container = next((each for each in status.container_statuses if each.name == primary), None)
    if status.phase in ("Succeeded", "Failed"):
        return _finished(pod, container)
    if pod.metadata.deletion_timestamp is not None:
        return _retryable(ErrorKind.SYSTEM, "UnexpectedObjectDeletion", _who_deleted(pod))
    if status.phase == "Running" and container is not None:
        ended = container.state.terminated
        if ended is not None:
            uploader = pod.uploader
            if uploader is not None and uploader.state.terminated is None and not uploaded(pod):
                limit = settings.co_pilot.timeout
                if (left := _left(ended.finished_at, limit, now)) > 0:
                    return Verdict(
                        phase=PluginPhase.RUNNING, reason="its outputs are being stored", logs=True, recheck=left
                    )
                message = f"the outputs were not stored within {limit} s; see `co-pilot.timeout` in the pod settings"
                return _retryable(ErrorKind.SYSTEM, "OutputUploadFailed", message)
            # The task is over, whatever its side cars still do.
            return _container_ended(pod, container, ended)
        if container.state.running is not None:
            return Verdict(
                phase=PluginPhase.RUNNING,
                reason=f"running in pod {pod.metadata.name}",
                occurred_at=container.state.running.started_at,
                logs=True,
            )
    if status.phase == "Unknown":
        return Verdict(phase=PluginPhase.RUNNING, reason="the pod's node is unreachable")
    return _pending(pod, settings, now)


# -- the end ---------------------------------------------------------------------------------------------------------


def _finished(pod: Pod, container: ContainerStatus | None) -> Verdict:
    status = pod.status
    ended = container.ended if container is not None else None
    if (error := eviction(pod)) is not None:
        return _retryable(error.kind, error.code, error.message, at=ended.finished_at if ended else None)
    if container is not None and ended is not None:
        return _container_ended(pod, container, ended)
    if status.phase == "Succeeded":
        return Verdict(phase=PluginPhase.SUCCESS, ended=True, logs=True)
    for before in status.init_container_statuses:
        first = before.state.terminated
        if before.name != UPLOADER and first is not None and first.exit_code and not status.reason:
            return _broken(INTERRUPTED, before.name, first)
    message = status.message or "the pod failed without reporting a reason"
    kind = ErrorKind.USER if status.reason else ErrorKind.SYSTEM
    return _retryable(kind, status.reason or INTERRUPTED, message)


def _container_ended(pod: Pod, container: ContainerStatus, ended: Terminated) -> Verdict:
    at = ended.finished_at
    if ended.exit_code == 0 and ended.reason != OOM_KILLED:
        uploaded = pod.uploader.state.terminated if pod.uploader is not None else None
        if uploaded is not None and uploaded.exit_code:
            return _broken("OutputUploadFailed", UPLOADER, uploaded)
        return Verdict(phase=PluginPhase.SUCCESS, ended=True, occurred_at=at, logs=True)
    last = f"{LOG_TAIL}{ended.message.strip()}" if ended.message.strip() else ""
    if ended.reason in _UNSEEN:
        message = f"the container of pod {pod.metadata.name} was lost with its node; the exit status is unknown{last}"
        return _retryable(ErrorKind.SYSTEM, INTERRUPTED, message, at=at)
    if ended.exit_code in KILLED_CODES and ended.reason != OOM_KILLED:
        message = f"the container of pod {pod.metadata.name} was killed externally (exit code {ended.exit_code}){last}"
        return _retryable(ErrorKind.SYSTEM, INTERRUPTED, message, at=at)
    exit = Exit(
        code=ended.exit_code,
        signal=ended.signal if ended.signal in CRASHES else None,
        out_of_memory=ended.reason == OOM_KILLED,
        memory_limit=int(parse_quantity(limit)) if (limit := container.resources.limits.get("memory")) else None,
        subject="container",
    )
    error = exit_outcome(exit, ended.message.strip().splitlines()).error
    assert error is not None
    generic = exit.signal or ended.reason in ("", "Error", "Completed")
    return _retryable(error.kind, error.code if generic else ended.reason, error.message, at=at)


def _broken(code: str, name: str, ended: Terminated) -> Verdict:
    """A container that is there for the task's has failed."""
    last = f"{LOG_TAIL}{ended.message.strip()}" if ended.message.strip() else ""
    message = f"the container {name} exited with code {ended.exit_code}{last}"
    return _retryable(ErrorKind.SYSTEM, code, message, at=ended.finished_at)


def eviction(pod: Pod) -> ErrorInfo | None:
    """The error of a pod that the cluster has failed. It is the task's fault only if it exceeded its disk limit."""
    status = pod.status
    if status.phase != "Failed" or (disrupted := disruption(pod)) is None:
        return None
    if status.reason == "Evicted" and _OWN_DISK_LIMIT.search(status.message):
        message = f"the task exceeded its disk limit; request more with flyte.Resources(disk=...): {status.message}"
        return ErrorInfo(message=message.strip(), code=DISK_LIMIT, kind=ErrorKind.USER)
    return ErrorInfo(message=disrupted[1], code=disrupted[0], kind=ErrorKind.SYSTEM)


def disruption(pod: Pod) -> tuple[str, str] | None:
    """Code and message where the cluster itself ended the pod."""
    status = pod.status
    target = status.condition("DisruptionTarget")
    if target is not None and target.status == "True":
        return INTERRUPTED, f"the cluster terminated pod {pod.metadata.name}: {target.message or target.reason}"
    rejected = status.reason.startswith("OutOf") or status.reason.endswith(("AdmissionError", "AffinityError"))
    if rejected or status.message.startswith("Pod was rejected"):
        return INTERRUPTED, f"the node rejected pod {pod.metadata.name}: {status.reason}: {status.message}".rstrip(": ")
    if status.reason in _BY_THE_CLUSTER:
        return INTERRUPTED, f"the cluster terminated pod {pod.metadata.name}: {status.reason}: {status.message}".rstrip(
            ": "
        )
    return None


def _who_deleted(pod: Pod) -> str:
    if node_lost(pod):
        return f"{unreachable(pod)}, and the pod was deleted"
    disrupted = disruption(pod)
    return disrupted[1] if disrupted else f"pod {pod.metadata.name} was deleted externally"


def _retryable(kind: str, code: str, message: str, *, at: dt.datetime | None = None) -> Verdict:
    error = ErrorInfo(message=message, code=code, kind=kind)
    return Verdict(phase=PluginPhase.RETRYABLE_FAILURE, error=error, ended=True, occurred_at=at, logs=True)


# -- before the start ------------------------------------------------------------------------------------------------


def _pending(pod: Pod, settings: PodSettings, now: dt.datetime) -> Verdict:
    verdict, limit = _waiting(pod, settings, now), settings.pod_pending_timeout
    if verdict.error is not None or not limit:
        return verdict
    scheduled = pod.status.condition("PodScheduled")
    has_node = scheduled is not None and scheduled.status == "True"
    left = _left(_since(pod, scheduled) if has_node else pod.metadata.creation_timestamp, limit, now)
    if left > 0:
        return msgspec.structs.replace(verdict, recheck=min(left, verdict.recheck or left))
    return _retryable(ErrorKind.SYSTEM, PENDING_TIMEOUT, f"the pod did not start within {limit:g} s: {verdict.reason}")


def _waiting(pod: Pod, settings: PodSettings, now: dt.datetime) -> Verdict:
    """Without regard to how long a pod may take."""
    status = pod.status
    scheduled = status.condition("PodScheduled")
    if scheduled is not None and scheduled.status == "False":
        reason = f"the pod is not scheduled yet: {scheduled.message or scheduled.reason}"
        return Verdict(phase=PluginPhase.WAITING_FOR_RESOURCES, reason=reason)
    since = _since(pod, scheduled)
    for container in (*status.init_container_statuses, *status.container_statuses):
        waiting = container.state.waiting
        if waiting is not None and not container.ready and waiting.reason not in _STARTING:
            return _not_starting(container.name, waiting, since, settings, now)
    if scheduled is None:
        return Verdict(phase=PluginPhase.QUEUED, reason=f"pod {pod.metadata.name} was created")
    return Verdict(phase=PluginPhase.INITIALIZING, reason=STARTING)


def _since(pod: Pod, scheduled: Condition | None) -> dt.datetime | None:
    """From when grace periods count: the moment the pod got its node, which moves no more."""
    return (scheduled.last_transition_time if scheduled else None) or pod.metadata.creation_timestamp


def _not_starting(
    name: str, waiting: Waiting, since: dt.datetime | None, settings: PodSettings, now: dt.datetime
) -> Verdict:
    reason = waiting.reason
    message = f"container {name}: {reason}: {waiting.message}".rstrip(": ")
    phase, kind = PluginPhase.PERMANENT_FAILURE, ErrorKind.USER
    if reason == "CreateContainerError":
        grace = settings.create_container_error_grace_period
    elif reason == "CreateContainerConfigError":
        grace = settings.create_container_config_error_grace_period
    elif reason == "InvalidImageName":
        grace = 0.0
    elif reason == "ImagePullBackOff":
        grace = settings.image_pull_backoff_grace_period
        phase = PluginPhase.RETRYABLE_FAILURE
        kind = ErrorKind.SYSTEM if _RATE_LIMIT in waiting.message else ErrorKind.USER
    else:
        grace = settings.unknown_reason_grace_period
        phase, kind = PluginPhase.RETRYABLE_FAILURE, ErrorKind.SYSTEM
    left = _left(since, grace, now)
    if left > 0:
        return Verdict(phase=PluginPhase.INITIALIZING, reason=with_build_advice(message), recheck=left)
    if grace:
        message = f"{message} (for {grace:g} s)"
    return Verdict(phase=phase, error=ErrorInfo(message=with_build_advice(message), code=reason, kind=kind))


def _left(since: dt.datetime | None, seconds: float, now: dt.datetime) -> float:
    return seconds - (now - since).total_seconds() if since is not None else seconds
