"""What the pods of a job tell of it, before its operator does or better than it does. Pure."""

from __future__ import annotations

import datetime as dt
from collections.abc import Iterable

import msgspec

from wingbeat.plugins.pod import (
    LABEL_HELPER,
    Pod,
    PodSettings,
    Verdict,
    classify,
    primary_of,
)
from wingbeat.plugins.pod.classify import OOM_KILLED, eviction
from wingbeat.resources import ErrorInfo, PluginPhase

_NOT_YET = (PluginPhase.QUEUED, PluginPhase.INITIALIZING)
_RANKS = ("training.kubeflow.org/replica-index", "batch.kubernetes.io/job-completion-index")


def telling(pods: Iterable[Pod]) -> Pod | None:
    """The pod that the task runs in, or the first of them; the newest where one was made again."""
    return min(
        (pod for pod in pods if LABEL_HELPER not in pod.metadata.labels),
        key=lambda pod: (rank(pod.metadata.labels), -_created(pod)),
        default=None,
    )


def rank(labels: dict[str, str]) -> int:
    """Of a pod among those that are alike."""
    return next((int(labels[name]) for name in _RANKS if labels.get(name, "").isdigit()), 0)


def _created(pod: Pod) -> float:
    at = pod.metadata.creation_timestamp
    return at.timestamp() if at else 0.0


def with_pods(verdict: Verdict, pods: list[Pod], settings: PodSettings, now: dt.datetime) -> Verdict:
    """The operator's verdict, and what the job's pods add to it: why it does not start, why it failed."""
    if verdict.ended:
        own = [pod for pod in pods if LABEL_HELPER not in pod.metadata.labels]
        error = _memory_kill(own, settings, now) if verdict.error is None else _cause(pods, settings, now)
        return msgspec.structs.replace(verdict, error=error) if error is not None else verdict
    if verdict.phase not in _NOT_YET:
        return verdict
    waiting = [
        classify(pod, primary_of(pod), settings, now)
        for pod in pods
        if pod.status.phase == "Pending" and pod.metadata.deletion_timestamp is None
    ]
    for each in waiting:
        if each.error is not None:
            return each
    told = [each for each in waiting if each.recheck is not None or each.phase is PluginPhase.WAITING_FOR_RESOURCES]
    if not told:
        return verdict
    soonest = min((each.recheck for each in told if each.recheck is not None), default=None)
    return msgspec.structs.replace(told[0], recheck=soonest)


def _memory_kill(pods: list[Pod], settings: PodSettings, now: dt.datetime) -> ErrorInfo | None:
    errors = (classify(pod, primary_of(pod), settings, now).error for pod in pods)
    return next((error for error in errors if error is not None and error.code == OOM_KILLED), None)


def _cause(pods: list[Pod], settings: PodSettings, now: dt.datetime) -> ErrorInfo | None:
    """Of a job's failure: an eviction or a memory kill in any of its pods, else how the task's own pod ended."""
    if error := next(filter(None, map(eviction, pods)), None) or _memory_kill(pods, settings, now):
        return error
    own = telling(pods)
    if own is None or own.status.phase != "Failed":
        return None
    return classify(own, primary_of(own), settings, now).error
