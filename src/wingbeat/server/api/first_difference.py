"""Where two values first differ, for those whose texts look equal because they are cut short."""

from __future__ import annotations

import os
from collections.abc import Callable, Mapping

import msgspec
from flyteidl2.core.literals_pb2 import Literal

from wingbeat.server.api import literals

_AROUND = 100
"""Characters on each side of a difference in a text."""


def first_difference(a: Literal, b: Literal, differ: Callable[[Literal, Literal], bool]) -> tuple[str, str] | None:
    """A text for each side, which names the place. None if no part differs, as when only the keys' order does."""
    place = ""
    for _ in range(literals.MAX_DEPTH):
        left, right = _whole_text(a), _whole_text(b)
        if left is not None and right is not None:
            at = len(os.path.commonprefix([left, right]))  # noqa: RUF071 (they are no paths)
            where = f"{place}, character {at + 1:,}".removeprefix(", ")
            return _shown(where, _around(left, at)), _shown(where, _around(right, at))
        old, new = _parts(a), _parts(b)
        changed = (k for k in {**new, **old} if old.get(k) != new.get(k))
        key = next((k for k in changed if k not in old or k not in new or differ(old[k], new[k])), None)
        if key is None:
            return None
        place += key
        before, after = (literals.describe("", side[key]).text if key in side else "No value" for side in (old, new))
        if before != after or key not in old or key not in new:
            return _shown(place, before), _shown(place, after)
        a, b = old[key], new[key]
    return None


def _shown(place: str, text: str) -> str:
    return f"First difference, at {place}:\n{text}"


def _around(text: str, at: int) -> str:
    start = max(0, at - _AROUND)
    end = at + _AROUND
    return f"{'…' if start else ''}{text[start:end]}{'…' if end < len(text) else ''}"


def _whole_text(value: Literal) -> str | None:
    if value.scalar.HasField("union"):
        return _whole_text(value.scalar.union.value)
    if value.scalar.primitive.HasField("string_value"):
        return str(value.scalar.primitive.string_value)
    found = _decoded(value)
    return found if isinstance(found, str) else None


def _parts(value: Literal) -> Mapping[str, Literal]:
    """By `[INDEX]` or `.KEY`."""
    if value.scalar.HasField("union"):
        return _parts(value.scalar.union.value)
    match _decoded(value):
        case list(items):
            return {f"[{index}]": _packed(item) for index, item in enumerate(items)}
        case dict(members):
            return {f".{key}": _packed(member) for key, member in members.items()}
    if value.HasField("map"):
        return {f".{key}": member for key, member in sorted(value.map.literals.items())}
    return {f"[{index}]": item for index, item in enumerate(value.collection.literals)}


def _decoded(value: Literal) -> object:
    """The content of a dataclass, a model or a part of one. Its own parts stay packed."""
    if value.scalar.binary.tag != "msgpack":
        return None
    try:
        shape = str | list[msgspec.Raw] | dict[str | int, msgspec.Raw]
        return msgspec.msgpack.decode(value.scalar.binary.value, type=shape)
    except (msgspec.DecodeError, RecursionError):
        return None


def _packed(raw: msgspec.Raw) -> Literal:
    return Literal(scalar={"binary": {"value": bytes(raw), "tag": "msgpack"}})
