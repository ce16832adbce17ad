"""The resource budget, who holds it, the queues, and a project's actions that run or wait in any domain."""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Mapping, Sequence
from typing import Literal, NotRequired, TypedDict

import msgspec

from wingbeat.auth import Role, caller
from wingbeat.database import Connection, Database, rows
from wingbeat.resources import ActionPhase
from wingbeat.resources.records import SUSPENDED
from wingbeat.resources.taskaction import ANNOTATION_QUEUE, LABEL_PROJECT
from wingbeat.scheduling.budget import Amount, Budget
from wingbeat.scheduling.claim import Serves
from wingbeat.scheduling.queues import ANY_KEY, NO_QUEUE, configured_name
from wingbeat.scheduling.queues import Queue as QueueSettings
from wingbeat.server.api.query import ListQuery
from wingbeat.server.api.runs import Summary, summary
from wingbeat.settings.limits import RunLimit
from wingbeat.stores import Store
from wingbeat.stores.bulk import pages

_IS_SUSPENDED = f"(instr(wait_reason, '{SUSPENDED}') = 1)"
STATES = {
    "running": f"phase IN ({ActionPhase.INITIALIZING:d}, {ActionPhase.RUNNING:d}) AND NOT {_IS_SUSPENDED}",
    "waiting": f"phase IN ({ActionPhase.QUEUED:d}, {ActionPhase.WAITING_FOR_RESOURCES:d})",
    "paused": f"phase = {ActionPhase.PAUSED:d}",
    "suspended": f"phase = {ActionPhase.RUNNING:d} AND {_IS_SUSPENDED}",
}
"""The SQL conditions for unfinished actions."""
_PROJECT = "org = ? AND project = ?"
LIVE = f"phase IN ({', '.join(str(int(phase)) for phase in ActionPhase if not phase.terminal)})"
_NEXT_DOMAIN = f"SELECT MIN(domain) FROM actions WHERE {_PROJECT} AND domain > ?"


class ActionList(TypedDict):
    total: int
    actions: list[Summary]


class Queue(TypedDict):
    """`limit` counts actions. A limit of 0 is none. `overlap` is the default policy of its triggers. The
    fields that begin with `key_` apply to each key, and a rate is empty if there is none."""

    name: str
    limit: int
    run_limit: int
    overlap: str
    priority: int
    actions: int
    rate: str
    key_limit: int
    key_run_limit: int
    key_rate: str


class BudgetUse(TypedDict):
    used: Amount
    total: Amount


class Holder(TypedDict):
    """A run, an app, or the reusable workers of a project, which have no domain or name."""

    project: str
    domain: str
    kind: Literal["run", "app", "workers"]
    name: str
    user: str
    used: Amount


class Capacity(TypedDict):
    """`holders` are those of every project that the caller may see. A cluster has neither them nor a `budget`.

    `quota` is the part of the budget that the project may use, if that is limited."""

    running: ActionList
    waiting: ActionList
    paused: ActionList
    suspended: ActionList
    queues: list[Queue]
    budget: NotRequired[BudgetUse]
    quota: NotRequired[BudgetUse]
    holders: NotRequired[list[Holder]]


async def capacity(
    db: Database,
    store: Store,
    queues: dict[str, tuple[int, int]],
    budget: Budget | None,
    query: ListQuery,
    run_limits: Mapping[str, RunLimit] | None = None,
    settings: Mapping[str, QueueSettings] | None = None,
) -> Capacity:
    running, waiting, paused, suspended = await db.read(lambda c: _actions_by_state(c, query))
    members = await _members(store, query, queues) if queues else Counter()
    result: Capacity = {"running": running, "waiting": waiting, "paused": paused, "suspended": suspended, "queues": []}
    for name, (limit, priority) in queues.items():
        runs, overlap = (run_limits or {}).get(name, RunLimit(0, "allow"))
        more = (settings or {}).get(name, NO_QUEUE)
        result["queues"].append(
            Queue(
                name=name,
                limit=limit,
                run_limit=runs,
                overlap=overlap,
                priority=priority,
                actions=members[name],
                rate=more.rate.text if more.rate else "",
                key_limit=more.key_limit,
                key_run_limit=(run_limits or {}).get(name + ANY_KEY, RunLimit(0, "")).runs,
                key_rate=more.key_rate.text if more.key_rate else "",
            )
        )
    if budget is not None:
        result["budget"] = {"used": budget.used(), "total": budget.total()}
        result["holders"] = _holders(budget)
        if budget.settings.quota(query.project) is not None:
            result["quota"] = {"used": budget.used(query.project), "total": budget.total(query.project)}
    return result


def _holders(budget: Budget) -> list[Holder]:
    """The largest first."""
    found: list[Holder] = []
    for claim, used in budget.holders():
        if caller().may(Role.VIEWER, claim.project):
            project, domain, name = claim.run.split("/", 2)
            kind: Literal["run", "app", "workers"] = "run"
            if claim.kind.serves is Serves.APP:
                kind, name = "app", name.removeprefix("app:")
            elif not project:
                kind, domain, name = "workers", "", ""
            found.append(Holder(project=claim.project, domain=domain, kind=kind, name=name, user=claim.user, used=used))
    return sorted(found, key=lambda each: (each["used"].gpus, each["used"].memory, each["used"].cpus), reverse=True)


def _actions_by_state(c: Connection, query: ListQuery) -> list[ActionList]:
    """The domains are named, because the index of runs by phase begins with them."""
    project = query.scope[:2]
    domains = [query.domain]
    domain = ""
    while domain := c.query(_NEXT_DOMAIN, (*project, domain))[0][0]:
        domains.append(domain)
    runs = f"{_PROJECT} AND domain IN ({', '.join('?' * len(domains))}) AND parent = '' AND {LIVE}"
    of_live_runs = f"(org, project, domain, run) IN (SELECT org, project, domain, run FROM actions WHERE {runs})"
    params = (*project, *domains)
    return [_actions(c, f"{of_live_runs} AND {state}", params, query.limit) for state in STATES.values()]


def _actions(c: Connection, condition: str, params: Sequence[str], limit: int) -> ActionList:
    source = f"actions WHERE {condition}"
    oldest = c.query(f"SELECT {rows.COLUMNS} FROM {source} ORDER BY created_at LIMIT ?", (*params, limit))
    total = c.query(f"SELECT COUNT(*) FROM {source}", params)[0][0]
    return {"total": total, "actions": [summary(rows.to_record(row)) for row in oldest]}


async def _members(store: Store, query: ListQuery, queues: Collection[str]) -> Counter[str]:
    """Unfinished actions by queue, with all its keys. Only their TaskActions name it."""
    labels = ((LABEL_PROJECT, query.project),)
    members: Counter[str] = Counter()
    async for page in pages(store, msgspec.structs.replace(store.work, labels=labels)):
        named = (each.metadata.annotations.get(ANNOTATION_QUEUE, "") for each in page if not each.terminal)
        members.update(configured_name(queue, queues) for queue in named)
    return members
