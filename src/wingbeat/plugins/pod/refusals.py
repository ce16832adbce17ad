"""What it means that the API server refused to create an object: a pod, a reusable pod or an operator's job.

A refusal that the same request would always get fails the action at once. One that may pass is a wait, with the API
server's message as its reason. A denial that is neither, such as a policy's, fails the attempt.
"""

from __future__ import annotations

import contextlib
import datetime as dt
import re
from collections.abc import Hashable

import msgspec

from wingbeat.kubernetes import ApiError, Unreachable
from wingbeat.plugins.common.quantities import parse_quantity
from wingbeat.plugins.pod.settings import Json
from wingbeat.plugins.protocol import Transition
from wingbeat.resources import ErrorInfo, ErrorKind, PluginPhase

FIRST_WAIT = 0.5
QUOTA_WAIT = 15.0
"""The longest interval between two tries, for a full quota and for any other refusal."""
QUOTA_REASON = "waiting for the namespace's resource quota: "
ETCD_LIMIT = 1536 * 1024
"""Bytes of one object, by default."""

_QUOTA = ("exceeded quota", "status unknown for quota")
_AMOUNTS = re.compile(r"requested: (\S+), used: (\S+), limited: (\S+)")
_LIMIT_RANGE = re.compile(r"(maximum|minimum) \S+ usage per|max limit to request ratio")
_FORBIDDEN_SPEC = re.compile(r"violates PodSecurity|failed quota: \S+ must specify")
_NOT_READY = re.compile(r'not yet ready to handle request|serviceaccount "default" not found')
_INVALID = {400: "BadRequest", 413: "EntityTooLarge", 422: "InvalidResource"}
_DENIED = "RuntimeFailure"
_POD_SECURITY = "; remove that from the pod template, or ask the administrator for a lower level in this namespace"
_ADVICE = {
    "EntityTooLarge": "; pass large values as inputs or files, not in env_vars, commands or pod templates",
    "ResourcesExceedQuota": "; that is more than the whole quota, so request less, or have the quota raised",
}


class Amounts(msgspec.Struct, frozen=True):
    """Of one entry of a quota that a pod would exceed."""

    requested: float
    used: float
    limited: float


def exceeded(refusal: str) -> dict[str, Amounts]:
    """By the entry's name. Empty if the API server's message has no amounts."""
    with contextlib.suppress(ValueError, KeyError):
        if found := _AMOUNTS.search(refusal):
            columns = [dict(pair.split("=") for pair in each.split(",")) for each in found.groups()]
            return {name: Amounts(*(parse_quantity(each[name]) for each in columns)) for name in columns[0]}
    return {}


def never_fits(amounts: dict[str, Amounts]) -> bool:
    """A count of zero says nothing about the task: it is how administrators close a namespace for a while."""
    sizes = (each for name, each in amounts.items() if name != "pods" and not name.startswith("count/"))
    return any(each.requested > each.limited for each in sizes)


def already_exists(error: ApiError) -> bool:
    """Admission answers 409 too: a webhook by choice, and a quota after concurrent updates."""
    return error.status == 409 and error.reason == "AlreadyExists" and "admission webhook" not in error.message


def size_code(error: ApiError) -> str:
    """The error code if the pod's resources are outside what the namespace ever allows, else empty."""
    if error.status != 403:
        return ""
    if never_fits(exceeded(error.message)):
        return "ResourcesExceedQuota"
    return _DENIED if _LIMIT_RANGE.search(error.message) else ""


def permanent_code(error: ApiError) -> str:
    """The error code if repeating the request cannot help, else empty."""
    if error.status == 403 and _FORBIDDEN_SPEC.search(error.message):
        return _DENIED
    return _INVALID.get(error.status) or size_code(error)


def refused(error: ApiError | Unreachable, kind: str, name: str) -> Transition:
    """Raises `error` if it is not about this object, as in an outage."""
    if isinstance(error, Unreachable):
        answer = error.__cause__
        if not isinstance(answer, ApiError) or answer.status not in (429, 500):
            raise error
        if "failed calling webhook" in answer.message:
            return _wait(f"an admission webhook for the {kind} is not responding: {answer}")
        return _wait(f"the cluster does not accept the {kind} yet: {answer}")
    if code := permanent_code(error):
        advice = _POD_SECURITY if "violates PodSecurity" in error.message else ""
        return _permanent_failure(code, f"the cluster rejected the task's {kind}: {error}{advice}")
    if already_exists(error):
        return Transition(phase=PluginPhase.QUEUED, reason=f"{kind} {name} already exists", again=True)
    if error.status == 409 or (error.status == 403 and _NOT_READY.search(error.message)):
        return _wait(f"the cluster does not accept the {kind} yet: {error}")
    if error.status != 403:
        raise error
    if any(words in error.message for words in _QUOTA):
        return quota_wait(error.message)
    if "cannot create resource" in error.message:
        return system_failure(
            "NotAllowed", f"the service account lacks the RBAC permission to create a {kind}: {error}"
        )
    denial = ErrorInfo(message=error.message, code=_DENIED, kind=ErrorKind.USER)
    return Transition(phase=PluginPhase.RETRYABLE_FAILURE, error=denial)


def too_large(body: Json, kind: str) -> Transition | None:
    """Check it before the request: a quota is charged for a pod that etcd then refuses, for up to five minutes."""
    size = len(msgspec.msgpack.encode(body))  # Unlike JSON, it is about as compact as what etcd gets.
    if size <= ETCD_LIMIT:
        return None
    return _permanent_failure("EntityTooLarge", f"the task's {kind} has {size:,} bytes, and etcd takes {ETCD_LIMIT:,}")


def quota_wait(cause: str) -> Transition:
    return Transition(phase=PluginPhase.WAITING_FOR_RESOURCES, reason=QUOTA_REASON + cause, check_after=QUOTA_WAIT)


def system_failure(code: str, message: str) -> Transition:
    error = ErrorInfo(message=message, code=code, kind=ErrorKind.SYSTEM)
    return Transition(phase=PluginPhase.RETRYABLE_FAILURE, error=error)


class _Retry(Transition, frozen=True, kw_only=True):
    """A wait whose delay `Backoff` extends."""


def _wait(reason: str) -> Transition:
    return _Retry(phase=PluginPhase.WAITING_FOR_RESOURCES, reason=reason, check_after=FIRST_WAIT)


def _permanent_failure(code: str, message: str) -> Transition:
    error = ErrorInfo(message=message + _ADVICE.get(code, ""), code=code, kind=ErrorKind.USER)
    return Transition(phase=PluginPhase.PERMANENT_FAILURE, error=error)


class Backoff:
    """Spaces the tries of each refused action: it waits as long again as it has been refused, up to `QUOTA_WAIT`.

    It remembers only the actions that were refused recently, so nobody has to report a success or an end.
    """

    def __init__(self) -> None:
        self._refused: dict[Hashable, tuple[dt.datetime, dt.datetime]] = {}
        """The first and the last refusal of each, ordered by the last."""

    def apply(self, action: Hashable, now: dt.datetime, transition: Transition) -> Transition:
        if not isinstance(transition, _Retry):
            return transition
        expired = now - dt.timedelta(seconds=4 * QUOTA_WAIT)
        while self._refused and self._refused[oldest := next(iter(self._refused))][1] < expired:
            del self._refused[oldest]
        first, _ = self._refused.pop(action, (now, now))
        self._refused[action] = first, now
        delay = max(FIRST_WAIT, min((now - first).total_seconds(), QUOTA_WAIT))
        return msgspec.structs.replace(transition, check_after=delay)
