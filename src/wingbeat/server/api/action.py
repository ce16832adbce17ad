"""One action: why it waits or failed, what it used, and its inputs and outputs in bounded size."""

from __future__ import annotations

import asyncio
import contextlib
import datetime as dt
from collections.abc import Awaitable, Callable, Mapping
from itertools import islice
from typing import Any, TypedDict

from flyteidl2.core.tasks_pb2 import Resources
from flyteidl2.task.common_pb2 import Outputs
from flyteidl2.task.task_definition_pb2 import TaskSpec
from msgspec.structs import replace

from wingbeat.control.data.specs import Specs
from wingbeat.control.rpc.clock import now
from wingbeat.database import Filter, FilterFunction, Order, RecordQuery, Records
from wingbeat.plugins.common.quantities import parse_quantity
from wingbeat.resources import ActionId, ActionRecord, ActionType, PodRecord
from wingbeat.resources.event_data import CacheHit, Usage
from wingbeat.server.api import literals
from wingbeat.server.api.jobs import Job
from wingbeat.server.api.query import ActionQuery
from wingbeat.server.api.stored_values import Loader, Unreadable, load_inputs, load_outputs
from wingbeat.server.api.story import (
    SHOWN_CHILDREN,
    UNSUCCESSFUL,
    URGENCY,
    WAITING,
    History,
    Holds,
    Line,
    Story,
    build_story,
)
from wingbeat.server.api.value_files import Stored, files_in
from wingbeat.storage.protocol import Storage

FindHolds = Callable[[ActionRecord], Awaitable[Holds]]


class CacheSource(TypedDict):
    project: str
    domain: str
    run: str
    action: str


class AttemptUsage(TypedDict):
    memory: int
    cpu_seconds: float


class Pod(TypedDict):
    namespace: str
    name: str
    node: str
    requests: dict[str, str]


class Why(TypedDict):
    """`usage` and `pods` are by attempt."""

    why: str
    cache: str
    cached_from: CacheSource | None
    events: tuple[Line, ...]
    created: dt.datetime
    ended: dt.datetime | None
    updated: dt.datetime | None
    requests: dict[str, float]
    usage: dict[int, AttemptUsage]
    pods: dict[int, Pod]


class NamedValue(TypedDict):
    name: str
    kind: str
    text: str
    files: list[Stored]


class Values(TypedDict, total=False):
    values: list[NamedValue]
    problem: str


class Io(TypedDict):
    inputs: Values
    outputs: Values


async def _history(records: Records, record: ActionRecord, holds: FindHolds | None) -> History:
    return History(record, await records.attempts(record.id), await holds(record) if holds else Holds())


async def story(
    records: Records,
    query: ActionQuery,
    holds: FindHolds | None = None,
    jobs: Mapping[str, Job] | None = None,
) -> Story:
    """`jobs` are by `RUN/ACTION`."""
    id = query.action_id
    action, below = await _history(records, await records.get(id), holds), _children_of(id)
    children: dict[ActionId, History] = {}
    for phases in (UNSUCCESSFUL, *URGENCY):
        chosen = Filter("phase", FilterFunction.VALUE_IN, tuple(map(int, phases)))
        for child in await records.list(replace(below, filters=(chosen,), limit=SHOWN_CHILDREN)):
            children[child.id] = await _history(records, child, holds) if child.phase in WAITING else History(child)
    return build_story(action, await records.phase_counts(below), list(children.values()), now(), jobs)


def _children_of(id: ActionId) -> RecordQuery:
    oldest = (Order("created_at", False),)
    return RecordQuery(org=id.org, project=id.project, domain=id.domain, run=id.run, parent=id.action, order_by=oldest)


async def explain(records: Records, query: ActionQuery, holds: FindHolds | None = None) -> Why:
    id = query.action_id
    action = await _history(records, await records.get(id), holds)
    record, attempts = action.record, action.attempts
    counts = {} if record.phase.terminal else await records.phase_counts(_children_of(id))
    story = build_story(action, counts, (), now())
    data = [(attempt.attempt, event.data) for attempt in attempts for event in attempt.reasons]
    return {
        "why": story.why,
        "cache": story.cache,
        "cached_from": next((_source(each) for _, each in data if isinstance(each, CacheHit)), None),
        "events": story.lines,
        "created": record.created_at,
        "ended": record.ended_at,
        "updated": record.updated_at,
        "requests": await requests_of(records, record),
        "usage": {n: {"memory": e.memory, "cpu_seconds": e.cpu_seconds} for n, e in data if isinstance(e, Usage)},
        "pods": {attempt.attempt: _pod(attempt.pod) for attempt in attempts if attempt.pod},
    }


def _source(hit: CacheHit) -> CacheSource | None:
    match hit.source.split("/"):
        case [project, domain, run, action]:
            return {"project": project, "domain": domain, "run": run, "action": action}
    return None


def _pod(pod: PodRecord) -> Pod:
    return {"namespace": pod.namespace, "name": pod.name, "node": pod.node, "requests": pod.requests or {}}


async def requests_of(records: Records, record: ActionRecord) -> dict[str, float]:
    spec = TaskSpec.FromString(await Specs(records).of(record) if record.action_type == ActionType.TASK else b"")
    resources, found = spec.task_template.container.resources, {}
    for entry in (*resources.limits, *resources.requests):
        with contextlib.suppress(ValueError):
            found[Resources.ResourceName.Name(entry.name).lower()] = parse_quantity(entry.value)
    return found


async def values(records: Records, storage: Storage, query: ActionQuery) -> Io:
    record = await records.get(query.action_id)
    if record.value:
        signal = Outputs()
        signal.literals.add(name="value").value.ParseFromString(record.value)
        return {"inputs": {}, "outputs": _describe(signal)}
    return {"inputs": await _read(load_inputs, storage, record), "outputs": await _read(load_outputs, storage, record)}


async def _read(load: Loader, storage: Storage, record: ActionRecord) -> Values:
    try:
        return await asyncio.to_thread(_describe, await load(storage, record))
    except Unreadable as error:
        return {"problem": str(error)}
    except ValueError as error:
        return {"problem": f"A value cannot be decoded: {error}"}


def _describe(message: Any) -> Values:
    found: list[NamedValue] = []
    for each in islice(message.literals, literals.MAX_VALUES):
        value, files = literals.describe(each.name, each.value), files_in(each.name, each.value)
        found.append({"name": value.name, "kind": value.kind, "text": value.text, "files": files})
    for pair in islice(getattr(message, "context", ()), literals.MAX_VALUES):
        found.append({"name": pair.key, "kind": "context", "text": pair.value[: literals.MAX_TEXT], "files": []})
    return {"values": found}
