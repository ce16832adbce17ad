"""Between literals and JSON values. Both directions raise ValueError."""

from __future__ import annotations

import base64
import contextlib
import datetime as dt
from collections.abc import Callable
from typing import Any

import msgspec
from flyteidl2.core.literals_pb2 import Literal
from flyteidl2.core.types_pb2 import BlobType, SimpleType

from wingbeat.control.data.inputs import describe_type
from wingbeat.control.forms import numbers
from wingbeat.control.forms.schemas import schema_of
from wingbeat.control.forms.structs import typed
from wingbeat.plugins.common.quantities import parse_seconds
from wingbeat.resources.literal_json import iso_duration as iso_duration
from wingbeat.resources.literal_json import to_json as to_json


class _Stored(msgspec.Struct):
    uri: str
    format: str = ""

    def __post_init__(self) -> None:
        if not self.uri:
            raise ValueError("the URI is empty")


def to_literal(value: Any, type: Any) -> Any:
    match type.WhichOneof("type"):
        case "simple":
            return Literal(scalar=_simple(value, type))
        case "enum_type" if value in list(type.enum_type.values):
            return Literal(scalar={"primitive": {"string_value": value}})
        case "collection_type" if isinstance(value, list):
            return Literal(collection={"literals": [to_literal(each, type.collection_type) for each in value]})
        case "map_value_type" if isinstance(value, dict):
            return Literal(map={"literals": {k: to_literal(v, type.map_value_type) for k, v in value.items()}})
        case "union_type":
            for variant in type.union_type.variants:
                with contextlib.suppress(ValueError):
                    return Literal(scalar={"union": {"value": to_literal(value, variant), "type": variant}})
        case "blob":
            stored = msgspec.convert(value, _Stored)
            blob = BlobType(format=stored.format or type.blob.format, dimensionality=value.get("dimensionality"))
            if "dimensionality" not in value or blob.dimensionality == type.blob.dimensionality:
                blob.dimensionality = type.blob.dimensionality
                return Literal(scalar={"blob": {"uri": stored.uri, "metadata": {"type": blob}}})
        case "structured_dataset_type":
            stored, frame = msgspec.convert(value, _Stored), type.structured_dataset_type
            about = {"columns": frame.columns, "format": stored.format or frame.format or "parquet"}
            dataset = {"uri": stored.uri, "metadata": {"structured_dataset_type": about}}
            return Literal(scalar={"structured_dataset": dataset})
    raise _mismatch(value, type)


def _simple(value: Any, type: Any) -> dict[str, Any]:
    match type.simple, value:
        case SimpleType.NONE, None:
            return {"none_type": {}}
        case _, None:
            pass
        case SimpleType.INTEGER, _:
            return {"primitive": {"integer": numbers.integer(value)}}
        case SimpleType.FLOAT, _:
            return {"primitive": {"float_value": numbers.real(value)}}
        case SimpleType.STRING, str():
            return {"primitive": {"string_value": value}}
        case SimpleType.BOOLEAN, bool():
            return {"primitive": {"boolean": value}}
        case SimpleType.DATETIME, str():
            at = _parsed(dt.datetime.fromisoformat, value, "a time such as 2030-01-31T09:00:00Z")
            return {"primitive": {"datetime": at}}
        case SimpleType.DURATION, str():
            return {"primitive": {"duration": _parsed(_duration, value, "a duration such as 10m, 1h30m or PT1H30M")}}
        case SimpleType.BINARY, str():
            return {"binary": {"value": base64.b64decode(value, validate=True)}}
        case SimpleType.STRUCT, dict():
            return {"binary": {"value": msgspec.msgpack.encode(typed(value, schema_of(type))), "tag": "msgpack"}}
    raise _mismatch(value, type)


def _duration(text: str) -> dt.timedelta:
    """As in the settings, or in ISO 8601."""
    with contextlib.suppress(ValueError, OverflowError):
        return dt.timedelta(seconds=parse_seconds(text))
    return msgspec.convert(text, dt.timedelta)


def _parsed(parse: Callable[[str], Any], text: str, expected: str) -> Any:
    try:
        return parse(text)
    except ValueError:
        raise ValueError(f"expected {expected}, not {text!r:.60}") from None


def _mismatch(value: Any, type: Any) -> ValueError:
    problem = "but it has no value" if value is None else f"not {value!r:.60}"
    return ValueError(f"expected {describe_type(type)}, {problem}")
