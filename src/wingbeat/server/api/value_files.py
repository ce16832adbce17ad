"""The files, folders and data frames within a value, each with its place in it."""

from __future__ import annotations

import contextlib
from collections.abc import Iterator
from itertools import islice
from typing import Any, TypedDict

import msgspec
from flyteidl2.core.literals_pb2 import Literal

from wingbeat.catalog.locations import FILE_KEYS, FRAME_KEYS
from wingbeat.sdk.values.metadata import keys_of
from wingbeat.server.api.literals import MAX_DEPTH, MAX_ITEMS

_FRAME_FORMAT = "parquet"


class Stored(TypedDict):
    """`place` is such as `o0`, `parts[3]` or `model.weights`."""

    place: str
    uri: str
    format: str


def files_in(name: str, value: Literal) -> list[Stored]:
    """Up to as many as a list shows items."""
    return list(islice(_in_literal(name, value), MAX_ITEMS))


def _in_literal(place: str, value: Literal) -> Iterator[Stored]:
    scalar = value.scalar
    if scalar.blob.uri:
        yield Stored(place=place, uri=scalar.blob.uri, format=scalar.blob.metadata.type.format)
    elif (frame := scalar.structured_dataset).uri:
        yield Stored(place=place, uri=frame.uri, format=frame.metadata.structured_dataset_type.format or _FRAME_FORMAT)
    elif scalar.HasField("union"):
        yield from _in_literal(place, scalar.union.value)
    elif scalar.binary.tag == "msgpack":
        with contextlib.suppress(msgspec.DecodeError, RecursionError, ValueError):
            yield from _in_object(place, msgspec.msgpack.decode(scalar.binary.value), MAX_DEPTH)
    elif value.HasField("map"):
        for key in islice(keys_of(value), MAX_ITEMS):
            yield from _in_literal(f"{place}.{key}", value.map.literals[key])
    for index, item in enumerate(islice(value.collection.literals, MAX_ITEMS)):
        yield from _in_literal(f"{place}[{index}]", item)


def _in_object(place: str, value: Any, depth: int) -> Iterator[Stored]:
    """In a decoded dataclass, model or dictionary."""
    match value:
        case {"path": str(uri)} if uri and value.keys() >= FILE_KEYS:
            yield Stored(place=place, uri=uri, format=str(value["format"] or ""))
        case {"uri": str(uri)} if uri and value.keys() >= FRAME_KEYS:
            yield Stored(place=place, uri=uri, format=str(value["format"] or _FRAME_FORMAT))
        case dict() if depth:
            for key, member in islice(value.items(), MAX_ITEMS):
                yield from _in_object(f"{place}.{key}", member, depth - 1)
        case list() if depth:
            for index, item in enumerate(value[:MAX_ITEMS]):
                yield from _in_object(f"{place}[{index}]", item, depth - 1)
