"""Inputs in the command line of a raw container (`{{.inputs.name}}`), as text.

The text is what Flyte's renderer writes, which is how Go prints a value: `1e+06`, `[a,b]`, `map[a:1]`.
"""

from __future__ import annotations

import contextlib
import datetime as dt
import math
import re
import struct
from collections.abc import Iterable, Mapping
from decimal import ROUND_HALF_EVEN, ROUND_UP, Context, Decimal
from typing import Any

import msgspec

_INPUT = re.compile(r"\{\{[\t\n\f\r ]*[.$]inputs\.([^}\t\n\f\r ]+)[\t\n\f\r ]*\}\}", re.IGNORECASE)


class BadArguments(ValueError):
    """The command line names inputs that there are not, or that have no text; the message names them all."""


def render_inputs(args: Iterable[str], inputs: Mapping[str, Any]) -> list[str]:
    """`args` with each input replaced; `inputs` holds literals by name. Raises BadArguments."""
    args = list(args)
    wanted = {match.group(1) for arg in args for match in _INPUT.finditer(arg)}
    texts: dict[str, str] = {}
    problems = []
    for name in sorted(wanted):
        if name not in inputs:
            problems.append(f"unknown input {name!r}")
            continue
        try:
            texts[name] = literal_text(inputs[name])
        except ValueError as error:
            problems.append(f"the input {name!r} {error}")
    if problems:
        known = ", ".join(sorted(inputs)) or "none"
        raise BadArguments(f"cannot render the command template: {'; '.join(problems)} (its inputs: {known})")
    return [_INPUT.sub(lambda match: texts[match.group(1)], arg) for arg in args]


def literal_text(literal: Any) -> str:
    """A `core.Literal` as text. Raises ValueError, whose message goes on a sentence about the input."""
    kind = literal.WhichOneof("value")
    if kind == "collection":
        return "[" + ",".join(literal_text(item) for item in literal.collection.literals) + "]"
    if kind != "scalar":
        raise ValueError(f"is a {kind or 'literal without a value'}, which has no string form")
    scalar = literal.scalar
    match scalar.WhichOneof("value"):
        case "primitive":
            return primitive_text(scalar.primitive)
        case "blob":
            return str(scalar.blob.uri)
        case "schema":
            return str(scalar.schema.uri)
        case "binary" if scalar.binary.tag == "msgpack":
            return _printed(_unpack(scalar.binary.value))
        case "union":
            return literal_text(scalar.union.value)
        case "none_type":
            return "<nil>"
        case other:
            raise ValueError(
                f"is a {other}, which has no string form; pass its file to the command instead: /var/inputs/NAME"
            )


def primitive_text(primitive: Any) -> str:
    match primitive.WhichOneof("value"):
        case "integer":
            return str(primitive.integer)
        case "boolean":
            return "true" if primitive.boolean else "false"
        case "float_value":
            return float_text(primitive.float_value)
        case "string_value":
            return str(primitive.string_value)
        case "datetime":
            return time_text(primitive.datetime.seconds, primitive.datetime.nanos)
        case "duration":
            duration = primitive.duration
            parts = [("seconds", duration.seconds), ("nanos", duration.nanos)]
            return " ".join(f"{name}:{value}" for name, value in parts if value)
    return ""


def time_text(seconds: int, nanos: int) -> str:
    """RFC 3339 with as many digits of a second as it has."""
    at = dt.datetime(1970, 1, 1) + dt.timedelta(seconds=seconds)
    fraction = f".{nanos:09d}".rstrip("0") if nanos else ""
    return at.strftime("%Y-%m-%dT%H:%M:%S").rjust(19, "0") + fraction + "Z"


def float_text(value: float) -> str:
    """The shortest text that gives the same number back, with an exponent from a million on and below 0.0001."""
    if math.isnan(value):
        return "NaN"
    if math.isinf(value):
        return "+Inf" if value > 0 else "-Inf"
    sign, digits, exponent = Decimal(repr(value)).normalize().as_tuple()
    assert isinstance(exponent, int)
    minus = "-" if sign else ""
    if value == 0:
        return minus + "0"
    text = "".join(map(str, digits))
    power = len(text) - 1 + exponent
    if -4 <= power < 6:
        return minus + (
            f"{Decimal(repr(abs(value))):f}".rstrip("0").rstrip(".") if exponent < 0 else text + "0" * exponent
        )
    fraction = f".{text[1:]}" if len(text) > 1 else ""
    return f"{minus}{text[0]}{fraction}e{'-' if power < 0 else '+'}{abs(power):02d}"


def _unpack(data: bytes) -> Any:
    """Decode msgpack level by level, since only the type byte tells a 32-bit float from a double."""
    value = msgspec.msgpack.decode(data)
    if isinstance(value, list):
        return [_unpack(bytes(item)) for item in msgspec.msgpack.decode(data, type=list[msgspec.Raw])]
    if isinstance(value, dict):
        items = msgspec.msgpack.decode(data, type=dict[Any, msgspec.Raw])
        return {key: _unpack(bytes(item)) for key, item in items.items()}
    return _shortest_float32(value) if data.startswith(b"\xca") else value


def _shortest_float32(value: float) -> float:
    """The number with the fewest digits that rounds to the same 32-bit float."""
    for digits in range(1, 10):
        # At a power of two, the interval that rounds to it is wider above than below.
        for rounding in (ROUND_HALF_EVEN, ROUND_UP):
            short = float(Context(digits, rounding).create_decimal_from_float(value))
            with contextlib.suppress(OverflowError):
                if struct.pack(">f", short) == struct.pack(">f", value):
                    return short
    return value


def _printed(value: Any) -> str:
    match value:
        case None:
            return "<nil>"
        case bool():
            return "true" if value else "false"
        case float():
            return float_text(value)
        case bytes() | list() | tuple():
            return "[" + " ".join(_printed(item) for item in value) + "]"
        case dict():
            keys = sorted(value, key=lambda key: (0, key) if isinstance(key, int | float) else (1, str(key)))
            return "map[" + " ".join(f"{_printed(key)}:{_printed(value[key])}" for key in keys) + "]"
    return str(value)
