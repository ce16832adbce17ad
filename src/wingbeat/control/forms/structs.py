"""Checks the JSON of a dataclass or model against its schema, and restores the types that JSON lacks."""

from __future__ import annotations

import contextlib
from typing import Any

import msgspec

from wingbeat.control.forms import numbers

_TYPES: dict[str, Any] = {"string": str, "boolean": bool, "null": None, "array": list, "object": dict}


def typed(value: Any, schema: Any) -> Any:
    """Raises ValueError. Without a type in the schema, whole numbers become integers."""
    schema = schema if isinstance(schema, dict) else {}
    if variants := schema.get("anyOf") or schema.get("oneOf"):
        for variant in variants:
            with contextlib.suppress(ValueError):
                return typed(value, variant)
        raise ValueError(f"{value!r:.60} has none of the allowed types")
    if "enum" in schema and value not in schema["enum"]:
        raise ValueError(f"expected one of {schema['enum']}, not {value!r:.60}")
    kind = str(schema.get("type"))
    if kind in ("integer", "number"):
        return numbers.integer(value) if kind == "integer" else numbers.real(value)
    msgspec.convert(value, _TYPES.get(kind, Any))
    if isinstance(value, list):
        first = dict(enumerate(schema.get("prefixItems", ())))
        return [typed(each, first.get(index, schema.get("items"))) for index, each in enumerate(value)]
    if isinstance(value, dict):
        return _fields(value, schema)
    with contextlib.suppress(ValueError):
        return numbers.integer(value) if isinstance(value, float) else value
    return value


def _fields(value: dict[str, Any], schema: dict[str, Any]) -> dict[str, Any]:
    if missing := [name for name in schema.get("required", ()) if name not in value]:
        raise ValueError(f"the field {missing[0]!r} is required")
    fields = {}
    for name in sorted(value):  # A Struct has no order, and cache keys depend on these bytes.
        field = schema.get("properties", {}).get(name, schema.get("additionalProperties"))
        if field is False:
            raise ValueError(f"there is no field {name!r}")
        try:
            fields[name] = typed(value[name], field)
        except ValueError as error:
            raise ValueError(f"field {name!r}: {error}") from None
    return fields
