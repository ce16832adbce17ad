"""An app as people look at it: its state in a word, where it is reached, what it has done."""

from __future__ import annotations

import datetime as dt
from typing import Annotated, Any

import msgspec
from flyteidl2.app.app_definition_pb2 import Status

from wingbeat.apps import messages, specs
from wingbeat.apps.backend import AppId, Observation, ReplicaState, RevisionPhase
from wingbeat.apps.conditions import Condition, S
from wingbeat.apps.recorder import Recorder
from wingbeat.apps.records import AppRecord
from wingbeat.apps.settings import AppSettings
from wingbeat.apps.statistics import AppStatistics

_WORDS = {
    S.DEPLOYMENT_STATUS_PENDING: "waiting",
    S.DEPLOYMENT_STATUS_DEPLOYING: "starting",
    S.DEPLOYMENT_STATUS_ACTIVE: "running",
    S.DEPLOYMENT_STATUS_FAILED: "failed",
    S.DEPLOYMENT_STATUS_STOPPED: "stopped",
}
_ACTIVE_WORDS = {Status.SCALED_TO_ZERO: "idle", Status.SCALING_FROM_ZERO: "waking"}


class Part(msgspec.Struct, frozen=True, kw_only=True):
    revision: int
    percent: int
    tags: dict[str, str]
    """The URL of each, for browsers; empty where there are no host names."""


class AppView(msgspec.Struct, frozen=True, kw_only=True):
    app: AppId
    state: Annotated[str, msgspec.Meta(extra_json_schema={"enum": [*_WORDS.values(), *_ACTIVE_WORDS.values()]})]
    """`waiting`, `starting`, `running`, `idle` (no replica until the next request), `waking`, `failed`, `stopped`."""
    message: str
    """What there is to say about the state, beyond its name."""
    note: str
    """The part of it that is no matter of course."""
    since: dt.datetime | None
    revision: int
    """The newest."""
    serving: int
    """The one that requests reach; 0 is none."""
    replicas: int
    """That answer now."""
    traffic: tuple[Part, ...]
    """Who gets the requests, the newest revision first."""
    url: str
    """For programs of this computer."""
    browser_url: str
    """For browsers, which find every name below `localhost`."""
    internal_url: str
    """For other apps and for tasks."""
    requests: int
    last_wake: dt.datetime | None
    created_by: str
    wants_auth: bool
    """It asks for authentication..."""
    asks_for_key: bool
    """... and gets it on this server."""
    counts_requests: bool = True
    """False where `requests` and `last_wake` are unknown."""
    restarting: bool = False
    restart_failure: str = ""
    """Why the last rolling restart failed."""
    statistics: AppStatistics | None = None
    warning: str = ""
    """Restarts and server errors of the revisions in use, within the period of `statistics`."""
    stopping: bool = False
    """It is stopped, but has replicas left, or could still be woken."""
    leftovers: tuple[str, ...] = ()
    """The names of those replicas."""


def state_of(condition: Condition | None) -> str:
    if condition is None:
        return "waiting"
    word = _WORDS.get(condition.status, "waiting")
    return _ACTIVE_WORDS.get(condition.substate, word) if word == "running" else word


def _traffic(record: AppRecord, spec: Any, settings: AppSettings, stand_in: int) -> tuple[Part, ...]:
    """`stand_in` serves in place of the newest revision, which is starting or has failed; 0 if none does."""
    percents = {record.revision: 100 - sum(share.percent for share in record.traffic)}
    tags: dict[int, dict[str, str]] = {}
    for share in record.traffic:
        percents[share.revision] = percents.get(share.revision, 0) + share.percent
        if share.tag:
            url = "" if spec.ingress.private else settings.addresses.by_name(f"{share.tag}-{record.label}")
            tags.setdefault(share.revision, {})[share.tag] = url
    if stand_in not in (0, record.revision):
        percents |= {stand_in: percents.get(stand_in, 0) + percents[record.revision], record.revision: 0}
    return tuple(
        Part(revision=number, percent=percents[number], tags=tags.get(number, {}))
        for number in sorted(percents, reverse=True)
    )


def _is_in_service(seen: Observation) -> bool:
    return any(each.phase is not RevisionPhase.RETIRED for each in seen.revisions)


def view(record: AppRecord, seen: Observation, settings: AppSettings, recorder: Recorder | None = None) -> AppView:
    last = record.conditions[-1] if record.conditions else None
    spec: Any = specs.parse(record.spec)
    shown = messages.ingress(record, spec, settings, seen)
    url = shown.public_url or shown.vpc_url
    named = shown.cname_url or settings.addresses.by_name(record.label, spec.ingress.subdomain)
    wants_auth = not spec.security_context.allow_anonymous
    current = {record.revision, seen.serving, *(share.revision for share in record.traffic)} - {0}
    statistics = recorder.statistics(record.id, current) if recorder else None
    alive = tuple(each.name for each in seen.replicas if each.state is not ReplicaState.STOPPED)
    return AppView(
        app=record.id,
        state=state_of(last),
        message=last.message if last and last.message != state_of(last) else "",
        note=(last.note or "") if last else "",
        since=last.at if last else None,
        revision=record.revision,
        serving=seen.serving,
        traffic=_traffic(record, spec, settings, seen.serving),
        replicas=sum(replica.state is ReplicaState.ACTIVE for replica in seen.replicas),
        url=url,
        browser_url=url if spec.ingress.private else named or url,
        internal_url=messages.internal_url(record, settings),
        requests=seen.requests,
        last_wake=seen.last_wake,
        created_by=record.created_by,
        wants_auth=wants_auth,
        asks_for_key=wants_auth and settings.requires_auth,
        counts_requests=settings.cluster is None,
        restarting=bool(record.restart),
        restart_failure=record.restart_failure,
        statistics=statistics,
        warning=statistics.warning(current) if statistics and record.running else "",
        stopping=not record.running and bool(alive or seen.stopping or _is_in_service(seen)),
        leftovers=() if record.running else alive,
    )
