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
from google.protobuf.json_format import MessageToDict

from wingbeat.control.data.inputs import describe_type
from wingbeat.control.forms import numbers
from wingbeat.control.forms.schemas import schema_of
from wingbeat.control.forms.structs import typed
from wingbeat.plugins.common.quantities import parse_seconds


class _Stored(msgspec.Struct):
    uri: str
    format: str = ""

    def __post_init__(self) -> None:
        if not self.uri:
            raise ValueError("the URI is empty")


def to_json(literal: Any) -> Any:
    scalar = literal.scalar
    match scalar.WhichOneof("value") or literal.WhichOneof("value"):
        case "collection":
            return [to_json(each) for each in literal.collection.literals]
        case "map":
            return {key: to_json(each) for key, each in literal.map.literals.items()}
        case "union":
            return to_json(scalar.union.value)
        case "none_type":
            return None
        case "primitive" if kind := scalar.primitive.WhichOneof("value"):
            value = getattr(scalar.primitive, kind)
            if kind == "datetime":
                return value.ToJsonString()
            return iso_duration(value.ToNanoseconds()) if kind == "duration" else _plain(value)
        case "binary":
            data = scalar.binary.value
            return _plain(msgspec.msgpack.decode(data) if scalar.binary.tag == "msgpack" else data)
        case "generic":
            return MessageToDict(scalar.generic)
        case "blob":
            type = scalar.blob.metadata.type
            dimensionality = BlobType.BlobDimensionality.Name(type.dimensionality)
            return {"uri": scalar.blob.uri, "format": type.format, "dimensionality": dimensionality}
        case "structured_dataset":
            frame = scalar.structured_dataset
            return {"uri": frame.uri, "format": frame.metadata.structured_dataset_type.format}
        case other:
            raise ValueError(f"a launch form cannot hold its value ({other or 'empty'})")


def iso_duration(nanoseconds: int) -> str:
    """In its largest units, such as `P1DT8H30M`."""
    seconds, fraction = divmod(abs(nanoseconds), 10**9)
    days, hours, minutes = seconds // 86400, seconds // 3600 % 24, seconds // 60 % 60
    rest = f"{seconds % 60}.{fraction:09}".rstrip("0").removesuffix(".")
    time = f"{hours}H" * bool(hours) + f"{minutes}M" * bool(minutes) + f"{rest}S" * (rest != "0" or not nanoseconds)
    return "-" * (nanoseconds < 0) + "P" + f"{days}D" * bool(days) + f"T{time}" * bool(time)


def _plain(value: Any) -> Any:
    if isinstance(value, dict):
        return {str(key): _plain(each) for key, each in value.items()}
    if isinstance(value, list):
        return [_plain(each) for each in value]
    return numbers.to_json(value) if isinstance(value, int | float) else msgspec.to_builtins(value)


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
