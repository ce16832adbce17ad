"""Fields of a TaskAction's spec that a newer Flyte has, and that decoding drops. Pure."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Mapping
from typing import Any

import msgspec

from wingbeat.resources.crd import schema
from wingbeat.resources.taskaction import TaskAction, TaskActionSpec

ANNOTATION_UNKNOWN_FIELDS = "wingbeat.dev/unknown-spec-fields"
"""Their names, with commas. It exists only in memory."""
REMEDY = (
    "a task that sets one cannot run. Upgrade Wingbeat or, if no task depends on them, list them in the setting "
    "ignore_spec_fields"
)
_EMPTY: tuple[object, ...] = (None, "", [], {})
"""Zero and false count as set, as they do for `interruptible`."""

_OURS = schema(TaskActionSpec)
_KNOWN = frozenset(_OURS["properties"])


class _SpecFields(msgspec.Struct):
    """A TaskAction's JSON, without decoding any value."""

    spec: dict[str, msgspec.Raw] = {}


_decoder = msgspec.json.Decoder(_SpecFields)


def note_unknown_fields(action: TaskAction, data: bytes | msgspec.Raw) -> None:
    """`data` is the JSON from which `action` was decoded."""
    spec = _decoder.decode(data).spec
    if unknown := [name for name in spec.keys() - _KNOWN if msgspec.json.decode(spec[name]) not in _EMPTY]:
        action.metadata.annotations[ANNOTATION_UNKNOWN_FIELDS] = ",".join(sorted(unknown))


def refusal_for(action: TaskAction, ignorable: Collection[str]) -> str:
    """Empty if `note_unknown_fields` found no others."""
    noted = action.metadata.annotations.get(ANNOTATION_UNKNOWN_FIELDS, "").split(",")
    if names := [name for name in noted if name and name not in ignorable]:
        return f"its TaskAction has {described(names)}; {REMEDY}"
    return ""


def unknown_in_schema(action_schema: Mapping[str, Any]) -> list[str]:
    """For the OpenAPI schema of a cluster's TaskActions. Nested names have dots."""
    return sorted(_unknown(action_schema.get("properties", {}).get("spec", {}), _OURS))


def described(names: Iterable[str]) -> str:
    return f"spec fields that Wingbeat does not know: {', '.join(names)}"


def _unknown(theirs: Mapping[str, Any], ours: Mapping[str, Any]) -> Iterator[str]:
    known = ours.get("properties", {})
    for name, field in theirs.get("properties", {}).items():
        if name in known:
            yield from (f"{name}.{nested}" for nested in _unknown(field, known[name]))
        else:
            yield name
