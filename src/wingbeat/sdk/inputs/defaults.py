"""An input's default supplies the fields that an argument leaves out, except those that its class would supply.

So a field that the class derives from others is derived again, and does not keep the value that it has in the default.
"""

from __future__ import annotations

import contextlib
import copy
import dataclasses
import json
import os
import re
from collections.abc import Callable
from typing import Any, Literal

import pydantic

from .documents import Entries, Kept, Node, Undecided, Word, text_of, write_json
from .shapes import Dictionary, Record, Shape, Union

Origin = Literal["default", "class", "fields", "unclear"]
"""Where a field that is left out comes from. With "fields", it is a record that is made again from its own fields,
because the class around it derives one of them."""
Plan = dict[str, tuple[Origin, "Plan"]]
"""By each name of a default's field: its origin, and the plan for its own fields. This is a stored format."""
PLAN_KEY = "wingbeat.dev/field-origins"
"""The plan as JSON, in the annotations of the type beside a deployed task's default."""
_Finish = Callable[[Any], Any]
"""From an instance to what the classes around it make of it."""


def over_default(word: Word, shape: Shape, default: Any) -> Node:
    """For a task whose classes are at hand."""
    return _over(word, shape, default, plan_of(shape, default))


def over_stored_default(word: Word, shape: Shape, default: Kept, plan: Plan) -> Node:
    """For a task of which only the interface is known. `plan` is empty if it was deployed without the plugin."""
    return _over(word, shape, default, plan)


def _over(node: Node, shape: Shape, default: Any, plan: Plan) -> Node:
    if (record := _only_record(shape)) is None or not (defaults := _fields(default)):
        return node
    try:
        given = node.document if isinstance(node, Word) else node
    except ValueError:
        return node  # The conversion says why.
    if not isinstance(given, Entries):
        return node
    names = {record.fields[name].key: name for name in defaults if name in record.fields}
    pairs = []
    for written, value in given.pairs:
        field = record.fields.get(text_of(written))
        if field and (name := names.get(field.key)):
            inner = plan[name][1] if name in plan else {}
            pairs.append((written, _over(value, field.shape, defaults.pop(name, None), inner)))
        else:
            pairs.append((written, value))
    fallback: list[tuple[Node, Node]] = []
    for name, value in defaults.items():
        origin, inner = plan.get(name) or (_origin_in_schema(record, name, value), {})
        if origin == "fields":
            pairs.append((name, _over(Entries([]), record.fields[name].shape, value, inner)))
        elif origin == "unclear":
            fallback.append((name, _undecided(value, has_plan=name in plan)))
        elif origin == "default":
            fallback.append((name, value if isinstance(value, Kept) else Kept(value)))
    return Entries(pairs, fallback)


def _variants(shape: Shape) -> list[Shape]:
    return [each for variant in shape.variants for each in _variants(variant)] if isinstance(shape, Union) else [shape]


def _only_record(shape: Shape) -> Record | None:
    """The class that a mapping must stand for. A file is one value, whose format and hash belong to its URI."""
    mappings = [each for each in _variants(shape) if isinstance(each, Record | Dictionary)]
    match mappings:
        case [Record() as record] if not _is_stored_data(record):
            return record
    return None


def _is_stored_data(record: Record) -> bool:
    return record.name in ("File", "Dir", "DataFrame") and "hash" in record.fields


def _fields(value: Any) -> dict[str, Any]:
    """Of an instance or of a stored value. Empty if it is no record."""
    if isinstance(value, Kept):
        return {text_of(name): each for name, each in value.shown.pairs} if isinstance(value.shown, Entries) else {}
    if dataclasses.is_dataclass(value):
        return {each.name: getattr(value, each.name) for each in dataclasses.fields(value) if each.init}
    is_mapping = isinstance(value, dict | pydantic.BaseModel) and not isinstance(value, pydantic.RootModel)
    return dict(value) if is_mapping else {}


def plan_of(shape: Shape, default: Any, finish: _Finish = lambda built: built) -> Plan:
    """It builds the default again without each of its fields, to see which of them its class supplies."""
    if (record := _only_record(shape)) is None or not (values := _fields(default)):
        return {}
    needed = values
    unclear = set()
    for name in (name for name in values if name in record.fields and not record.fields[name].required):
        others = {other: value for other, value in needed.items() if other != name}
        if _rebuilds(record, others, values, finish):
            needed = others
        elif _derives_anew(record, others, default, name):
            unclear.add(name)
    by_key: Plan = {}
    for name, field in ((name, record.fields[name]) for name in values if name in record.fields):
        inner = plan_of(field.shape, values[name], _inside(record, needed, name, finish))
        origin: Origin = "unclear" if name in unclear else "default" if name in needed else "class"
        if origin == "default" and inner and inner != plan_of(field.shape, values[name]):
            origin = "fields"
        by_key[field.key] = origin, inner
    return {name: by_key.get(field.key, ("class", {})) for name, field in record.fields.items()}


def _build(record: Record, values: dict[str, Any]) -> Any:
    arguments = {record.fields[name].key if name in record.fields else name: value for name, value in values.items()}
    return record.build(copy.deepcopy(arguments))


def _inside(record: Record, values: dict[str, Any], name: str, finish: _Finish) -> _Finish:
    def finish_field(built: Any) -> Any:
        with contextlib.suppress(Exception):  # From the user's validators.
            return _fields(finish(_build(record, values | {name: built})))[name]
        return built

    return finish_field


def _rebuilds(record: Record, some: dict[str, Any], values: dict[str, Any], finish: _Finish) -> bool:
    """Whether the class makes the rest of `values` from `some` of them."""
    try:
        built = _fields(finish(_build(record, some)))
        return all(built[name] == values[name] for name in values.keys() - some.keys())
    except Exception:  # From the user's validators and comparisons.
        return False


def _derives_anew(record: Record, others: dict[str, Any], default: Any, name: str) -> bool:
    """Whether the class derives that field with a random part or a time, so that the default's value may be its work
    although it cannot be made again. A factory does not see the other fields."""
    with contextlib.suppress(Exception):  # From the user's validators and comparisons.
        kind = type(default)
        declared = (kind.model_fields if isinstance(default, pydantic.BaseModel) else kind.__dataclass_fields__)[name]
        first, second = (getattr(_build(record, others), name) for _ in range(2))
        if callable(declared.default_factory) or first == declared.default:
            return False
        if first != copy.deepcopy(first):  # Such as a NaN, which differs from every value.
            return False
        now, then = (re.sub(r"\d+", "0", str(each)) for each in (first, getattr(default, name)))
        return bool(first != second) or (isinstance(first, str | os.PathLike) and now == then)
    return False


def _origin_in_schema(record: Record, name: str, value: Any) -> Origin:
    """Without a plan. A class may have derived any field that it does not require."""
    if (field := record.fields.get(name)) is None:
        return "default"
    if field.default == json.loads(write_json(value)):
        return "class"
    if _only_record(field.shape) and _fields(value) and field.required:
        return "fields"
    return "default" if field.required else "unclear"


def _undecided(value: Any, *, has_plan: bool) -> Undecided:
    shown = write_json(value) if isinstance(value, Kept) else repr(value)
    reason = f"must be given: the input's default has {shown:.60}, which its class may have derived from other fields"
    advice = "" if has_plan else "; or deploy the task again with Wingbeat's client plugin"
    return Undecided(value.value if isinstance(value, Kept) else value, reason=reason + advice)
