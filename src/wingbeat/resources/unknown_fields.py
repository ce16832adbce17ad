"""Fields of a TaskAction's spec that a newer Flyte has, and that decoding drops. Pure."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from typing import Any

import msgspec

from wingbeat.resources.crd import schema
from wingbeat.resources.taskaction import TaskAction, TaskActionSpec

ANNOTATION_UNKNOWN_FIELDS = "wingbeat.dev/unknown-spec-fields"
"""Their names, with commas. It exists only in memory."""
REMEDY = "upgrade Wingbeat, or check that your tasks do not depend on them"

_OURS = schema(TaskActionSpec)
_KNOWN = frozenset(_OURS["properties"])


class _SpecFields(msgspec.Struct):
    """A TaskAction's JSON, without decoding any value."""

    spec: dict[str, msgspec.Raw] = {}


_decoder = msgspec.json.Decoder(_SpecFields)


def note_unknown_fields(action: TaskAction, data: bytes | msgspec.Raw) -> None:
    """`data` is the JSON from which `action` was decoded."""
    if unknown := _decoder.decode(data).spec.keys() - _KNOWN:
        action.metadata.annotations[ANNOTATION_UNKNOWN_FIELDS] = ",".join(sorted(unknown))


def warning_for(action: TaskAction) -> str:
    """Empty if `note_unknown_fields` found none."""
    if names := action.metadata.annotations.get(ANNOTATION_UNKNOWN_FIELDS):
        return f"its TaskAction has {described(names.split(','))}; {REMEDY}"
    return ""


def unknown_in_schema(action_schema: Mapping[str, Any]) -> list[str]:
    """For the OpenAPI schema of a cluster's TaskActions. Nested names have dots."""
    return sorted(_unknown(action_schema.get("properties", {}).get("spec", {}), _OURS))


def described(names: Iterable[str]) -> str:
    return f"spec fields that Wingbeat does not know, and ignores: {', '.join(names)}"


def _unknown(theirs: Mapping[str, Any], ours: Mapping[str, Any]) -> Iterator[str]:
    known = ours.get("properties", {})
    for name, field in theirs.get("properties", {}).items():
        if name in known:
            yield from (f"{name}.{nested}" for nested in _unknown(field, known[name]))
        else:
            yield name
