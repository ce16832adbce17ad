"""Two runs or calls side by side: their code, inputs and outputs, and the time that each task took."""

from __future__ import annotations

import asyncio
from collections.abc import Container, Mapping
from itertools import islice
from typing import TypedDict

import msgspec
from flyteidl2.core.literals_pb2 import Literal
from flyteidl2.core.tasks_pb2 import Resources, TaskTemplate
from flyteidl2.task.common_pb2 import Inputs, Outputs
from flyteidl2.task.task_definition_pb2 import TaskSpec

from wingbeat.control.data.cachekeys import inputs_hash, key_orders
from wingbeat.control.rpc.names import missing_action, missing_run
from wingbeat.database import Connection, Database, get_blob, get_record
from wingbeat.resources import ROOT_ACTION, ActionId, ActionPhase, ActionRecord, ActionType, CacheStatus, RunId
from wingbeat.server.api import literals
from wingbeat.server.api.failures import FAILED
from wingbeat.server.api.first_difference import first_difference
from wingbeat.server.api.query import CompareQuery
from wingbeat.server.api.runs import Summary, summary
from wingbeat.server.api.stored_values import Loader, Unreadable, load_inputs, load_outputs
from wingbeat.server.api.task_calls import EXECUTED
from wingbeat.storage import Storage

MAX_TASKS = 200
MAX_FIELD_DEPTH = 4
_TASKS = (
    "SELECT COALESCE(task_name, display_name), COUNT(*), "
    f"COUNT(*) FILTER (WHERE {FAILED}), COUNT(*) FILTER (WHERE cache_status = {int(CacheStatus.HIT)}), "
    f"COUNT(*) FILTER (WHERE phase = {int(ActionPhase.RECOVERED)}), "
    f"AVG(ended_at - COALESCE(started_at, created_at)) FILTER (WHERE {EXECUTED}), "
    f"MIN(spec_digest) FILTER (WHERE action_type = {int(ActionType.TASK)}) "
    "FROM actions WHERE org = ? AND project = ? AND domain = ? AND run = ? AND parent {} ? "
    f"GROUP BY 1 ORDER BY MIN(created_at) LIMIT {MAX_TASKS}"
)


class Difference(TypedDict):
    """A side without the value is null. `changed` compares whole values, even where their text is cut short."""

    name: str
    before: str | None
    after: str | None
    changed: bool


class ValueDifferences(TypedDict):
    values: list[Difference]
    problem: str


class TaskCalls(TypedDict):
    """`mean_ms` covers the calls that have ended, and were neither cached nor reused by a recovery."""

    calls: int
    failed: int
    cached: int
    reused: int
    mean_ms: float | None


class TaskComparison(TypedDict):
    """`changes` leaves out those that the root task has too."""

    name: str
    before: TaskCalls | None
    after: TaskCalls | None
    changes: list[Difference]


class Comparison(TypedDict):
    before: Summary
    after: Summary
    code: list[Difference]
    inputs: ValueDifferences
    outputs: ValueDifferences
    tasks: list[TaskComparison]


async def compare(db: Database, storage: Storage, query: CompareQuery) -> Comparison:
    ids = RunId(*query.scope, query.base).action(query.base_action), query.action_id
    before, after = await db.read(lambda c: [_record(c, id) for id in ids])
    code = await db.read(lambda c: differences(_code(c, before.spec_digest), _code(c, after.spec_digest)))
    return {
        "before": summary(before),
        "after": summary(after),
        "code": code,
        "inputs": await _values(load_inputs, storage, before, after),
        "outputs": await _values(load_outputs, storage, before, after),
        "tasks": await db.read(lambda c: _tasks(c, *ids, known=code)),
    }


def differences(before: Mapping[str, str], after: Mapping[str, str]) -> list[Difference]:
    return [
        Difference(
            name=name, before=before.get(name), after=after.get(name), changed=before.get(name) != after.get(name)
        )
        for name in {**after, **before}
    ]


def value_differences(
    before: Inputs | Outputs, after: Inputs | Outputs, ignored: Container[str] = ()
) -> list[Difference]:
    """A dataclass, model or dictionary that has changed is listed by field, as `config.rate`."""
    old, new = (
        {each.name: each.value for each in side.literals if each.name not in ignored} for side in (before, after)
    )
    return _differences(old, new, prefix="", depth=0)


def _differences(old: Mapping[str, Literal], new: Mapping[str, Literal], prefix: str, depth: int) -> list[Difference]:
    found: list[Difference] = []
    for name in islice({**new, **old}, literals.MAX_VALUES):
        a, b = old.get(name), new.get(name)
        changed, fields = _digest(a) != _digest(b), []
        if changed and depth < MAX_FIELD_DEPTH and (left := _fields(a)) and (right := _fields(b)):
            fields = _differences(left, right, f"{prefix}{name}.", depth + 1)
        if any(each["changed"] for each in fields) and len(found) + len(fields) <= literals.MAX_VALUES:
            found += fields
        else:
            before, after = _text(a), _text(b)
            if changed and before == after and a is not None and b is not None:
                before, after = first_difference(a, b, lambda x, y: _digest(x) != _digest(y)) or (before, after)
            found.append(Difference(name=prefix + name, before=before, after=after, changed=changed))
    return found


def _fields(value: Literal | None) -> Mapping[str, Literal]:
    """Empty unless it is an object or a map."""
    if value is None:
        return {}
    if value.scalar.HasField("union"):
        return _fields(value.scalar.union.value)
    if value.scalar.binary.tag != "msgpack":
        return dict(sorted(value.map.literals.items()))
    try:
        members = msgspec.msgpack.decode(value.scalar.binary.value, type=dict[str, msgspec.Raw])
    except (msgspec.DecodeError, RecursionError):
        return {}
    return {name: Literal(scalar={"binary": {"value": bytes(raw), "tag": "msgpack"}}) for name, raw in members.items()}


def _text(value: Literal | None) -> str | None:
    return None if value is None else literals.describe("", value).text


def _digest(value: Literal | None) -> object:
    """Values are equal if the cache takes them to be: by a file's hash if it has one, and in the same key order."""
    if value is None:
        return None
    return inputs_hash(Inputs(literals=[{"value": value}]), TaskTemplate()), _nesting(value), list(key_orders([value]))


def _nesting(value: Literal) -> list[object]:
    """The cache's hash does not tell [[1], [2]] from [[1, 2]]."""
    return [_nesting(each) for each in value.collection.literals]


def template_of(c: Connection, digest: str) -> TaskTemplate:
    return TaskSpec.FromString(get_blob(c, digest) or b"").task_template


def _record(c: Connection, id: ActionId) -> ActionRecord:
    if (record := get_record(c, id)) is None:
        raise missing_run(id.run_id) if id.action == ROOT_ACTION else missing_action(id)
    return record


def _code(c: Connection, digest: str) -> dict[str, str]:
    template = template_of(c, digest)
    pod, resources = template.k8s_pod.pod_spec, template.container.resources
    containers = pod.fields["containers"].list_value.values if "containers" in pod.fields else ()
    pod_images = (each.struct_value.fields["image"].string_value for each in containers)
    facts = {
        "Task": template.id.name,
        "Code version": template.id.version,
        "Image": template.container.image or ", ".join(filter(None, pod_images)),
        "Cache version": template.metadata.discovery_version if template.metadata.discoverable else "",
        "SDK version": template.metadata.runtime.version,
    }
    for title, entries in (("Requests", resources.requests), ("Limits", resources.limits)):
        facts[title] = ", ".join(f"{Resources.ResourceName.Name(each.name).lower()} {each.value}" for each in entries)
    return {name: value for name, value in facts.items() if value}


async def _values(load: Loader, storage: Storage, before: ActionRecord, after: ActionRecord) -> ValueDifferences:
    try:
        sides = await load(storage, before), await load(storage, after)
        return {"values": await asyncio.to_thread(value_differences, *sides), "problem": ""}
    except (Unreadable, ValueError) as error:
        return {"values": [], "problem": str(error)}


def _tasks(c: Connection, before: ActionId, after: ActionId, *, known: list[Difference]) -> list[TaskComparison]:
    (old, old_specs), (new, new_specs) = _calls(c, before), _calls(c, after)
    found: list[TaskComparison] = []
    for name in {**new, **old}:
        code = differences(_code(c, old_specs[name]), _code(c, new_specs[name])) if name in old and name in new else []
        changes = [each for each in code if each["changed"] and each not in known]
        found.append({"name": name, "before": old.get(name), "after": new.get(name), "changes": changes})
    return found


def _calls(c: Connection, id: ActionId) -> tuple[dict[str, TaskCalls], dict[str, str]]:
    """By task: its calls, and the spec digest of one of them. A root has all calls of its run, others their own."""
    calls, specs = {}, {}
    parent, name = ("<>", "") if id.action == ROOT_ACTION else ("=", id.action)
    params = id.org, id.project, id.domain, id.run, name
    for name, count, failed, cached, reused, mean, digest in c.query(_TASKS.format(parent), params):
        mean_ms = None if mean is None else float(mean) / 1000
        calls[name] = TaskCalls(calls=count, failed=failed, cached=cached, reused=reused, mean_ms=mean_ms)
        specs[name] = digest or ""
    return calls, specs
