"""Flattens a call's inputs and outputs into the cells of its row. Pure."""

from __future__ import annotations

import contextlib
import datetime as dt
import hashlib
import json
import math
import re
from collections.abc import Iterator, Mapping
from itertools import islice
from typing import Any

import msgspec
from flyteidl2.core.literals_pb2 import Literal
from flyteidl2.task.common_pb2 import Inputs, Outputs
from pydantic import TypeAdapter

from wingbeat.catalog.locations import FILE_KEYS, FRAME_KEYS
from wingbeat.database.results import Cell, Kind
from wingbeat.sdk.values.metadata import keys_of, time_of
from wingbeat.server.api import literals

INPUT, OUTPUT = "input.", "output."
"""How the names of columns begin. The other columns describe the call."""
MAX_VALUES = 100
"""Of a call's inputs, and of its outputs."""
MAX_DEPTH = 8
MAX_TEXT = 250
_PLAIN_KEY = re.compile(r"[\w@/%+-]+")
_ISO_TIME = re.compile(r"\d{4}-\d\d-\d\dT[\d:.]{8,20}(Z|[+-][\d:]{5})?")
_ISO_DURATION = re.compile(r"-?P(\d+Y)?(\d+D)?(T[\d.HMS]{2,40})?")
_ADAPTERS: dict[type, TypeAdapter[Any]] = {each: TypeAdapter(each) for each in (dt.datetime, dt.timedelta)}

Cells = dict[str, Cell]


def input_cells(inputs: Inputs) -> Cells:
    return _cells(INPUT, {each.name: each.value for each in inputs.literals})


def output_cells(outputs: Outputs) -> Cells:
    """The fields of a task's only output need no `o0.` before their names."""
    values = {each.name: _unwrapped(each.value) for each in outputs.literals}
    if len(values) == 1 and isinstance(only := next(iter(values.values())), Mapping) and only:
        return _cells(OUTPUT, only)
    return _cells(OUTPUT, values)


def _cells(prefix: str, values: Mapping[Any, Any]) -> Cells:
    """One cell more than the limit says that there are more. A large value does not crowd out the small ones."""
    groups = [
        list(islice(_flattened(prefix + _key_text(key), value, 0), MAX_VALUES + 1))
        for key, value in islice(values.items(), 10 * MAX_VALUES)
    ]
    if sum(map(len, groups)) > MAX_VALUES:
        groups.sort(key=len)
    return dict(islice((pair for group in groups for pair in group), MAX_VALUES + 1))


def _flattened(name: str, value: Any, depth: int) -> Iterator[tuple[str, Cell]]:
    value = _unwrapped(value)
    if isinstance(value, Mapping) and value.keys() - {"hash"} in (FILE_KEYS, FRAME_KEYS):
        return  # A file or a data frame inside a dataclass or model.
    if isinstance(value, Mapping) and value and depth < MAX_DEPTH:
        for key, member in value.items():
            yield from _flattened(f"{name}.{_key_text(key)}", member, depth + 1)
    elif (found := _ordered(value) if isinstance(value, str) else cell_of(value)) is not None:
        yield shortened(name), found


def _ordered(text: str) -> Cell:
    """A dataclass or model stores its times and durations as ISO 8601 text."""
    for pattern, type in ((_ISO_TIME, dt.datetime), (_ISO_DURATION, dt.timedelta)):
        if pattern.fullmatch(text):
            with contextlib.suppress(ValueError, OverflowError):
                if cell := cell_of(_ADAPTERS[type].validate_python(text)):
                    return cell._replace(text=text)
    return text_cell(text)


def _key_text(key: object) -> str:
    """Quotes keep `{"a.b": 1}` apart from `{"a": {"b": 1}}`."""
    text = str(key)
    return text if _PLAIN_KEY.fullmatch(text) else json.dumps(text, ensure_ascii=False)


def _unwrapped(value: Any) -> Any:
    """The Python value of a literal, one level deep. A literal that has none is returned as it is."""
    if not isinstance(value, Literal):
        return value
    if value.HasField("map"):
        return {key: value.map.literals[key] for key in keys_of(value)}
    if value.HasField("collection"):
        return list(value.collection.literals)
    scalar = value.scalar
    match scalar.WhichOneof("value"):
        case "union":
            return _unwrapped(scalar.union.value)
        case "primitive":
            return _primitive(value)
        case "binary" if scalar.binary.tag == "msgpack":
            return msgspec.msgpack.decode(scalar.binary.value)
        case "none_type" | "generic":
            return literals.plain(value)
    return value


def _primitive(literal: Literal) -> Any:
    primitive = literal.scalar.primitive
    match primitive.WhichOneof("value"):
        case None:
            return None
        case "datetime":
            return time_of(literal)
        case "duration":
            return primitive.duration.ToTimedelta()
        case field:
            return getattr(primitive, field)


def cell_of(value: Any) -> Cell | None:
    """None for what is no scalar. A list of plain values, such as the sizes of layers, counts as text."""
    match value:
        case None:
            return Cell(Kind.NONE, 0.0, "None")
        case bool():
            return Cell(Kind.BOOLEAN, float(value), str(value))
        case float() if math.isnan(value):
            return Cell(Kind.NONE, 0.0, "nan")
        case int() | float():
            return Cell(Kind.NUMBER, float(value), repr(value))
        case str():
            return text_cell(value)
        case dt.datetime():
            return Cell(
                Kind.TIME, (value if value.tzinfo else value.replace(tzinfo=dt.UTC)).timestamp(), value.isoformat()
            )
        case dt.timedelta():
            nanoseconds = value // dt.timedelta(microseconds=1) * 1000
            return Cell(Kind.DURATION, value.total_seconds(), literals.duration_text(nanoseconds))
        case list() | Mapping() if len(value) <= MAX_VALUES:
            try:
                return text_cell(json.dumps(value, ensure_ascii=False, default=_json_member))
            except (TypeError, RecursionError):
                return None
    return None


def _json_member(value: Any) -> Any:
    """Raises TypeError for a file, and for whatever else is no plain value."""
    if isinstance(value, dt.datetime | dt.timedelta):
        return str(value)
    if (member := _unwrapped(value)) is value:
        raise TypeError
    return member


def text_cell(text: str) -> Cell:
    return Cell(Kind.TEXT, 0.0, shortened(text))


def shortened(text: str) -> str:
    """A digest replaces the end of a long text, so that different texts stay different. PostgreSQL has no NUL."""
    if len(text) > MAX_TEXT:
        text = f"{text[:MAX_TEXT]}… #{hashlib.sha256(text.encode()).hexdigest()[:12]}"
    return text.replace("\0", "\ufffd")
