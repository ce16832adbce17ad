"""The URIs of the files, folders and data frames in literals. Pure; nothing is unpickled."""

from __future__ import annotations

import contextlib
import functools
import pickletools
from collections.abc import Iterable, Iterator
from typing import Any, NamedTuple

import msgpack
from flyteidl2.core.types_pb2 import SimpleType
from google.protobuf.json_format import MessageToDict
from google.protobuf.struct_pb2 import Struct

REMEMBERED_SCHEMAS = 64
_URI_KEYS = ("path", "uri", "pickle_file")
"""How the SDK stores a File or Dir, a DataFrame, and a pickled dict inside a structured value."""
FILE_KEYS = {"path", "name", "format"}
FRAME_KEYS = {"uri", "format"}
_PICKLE_FORMAT = "PythonPickle"
_STRUCTURED = (SimpleType.STRUCT, SimpleType.BINARY)


class Location(NamedTuple):
    """A URI in a value. An offloaded literal or a pickle may hold further ones."""

    uri: str
    offloaded: bool = False
    pickled: bool = False
    is_data: bool = False
    """It is that of a file, folder or data frame, and not only a text that looks like a path."""
    is_file: bool = False
    """It is known to be no folder."""
    hashed: bool = False
    """Its author gave the value a hash."""


def may_name_data(interface: Any, side: str = "outputs") -> bool:
    """False if all outputs or inputs of a `TypedInterface` are primitives, or lists, maps, unions and dataclasses of
    them."""
    pending = [each.value.type for each in getattr(interface, side).variables]
    while pending:
        declared = pending.pop()
        match kind := declared.WhichOneof("type"):
            case "collection_type" | "map_value_type":
                pending.append(getattr(declared, kind))
            case "union_type":
                pending.extend(declared.union_type.variants)
            case "enum_type":
                pass
            case "simple" if declared.simple == SimpleType.STRUCT and _is_plain(declared.metadata.SerializeToString()):
                pass
            case _ if kind != "simple" or declared.simple in _STRUCTURED:
                return True
    return False


@functools.lru_cache(REMEMBERED_SCHEMAS)
def _is_plain(schema: bytes) -> bool:
    """Whether a JSON schema, as a `Struct`, leaves no place in which `_in_structure` could find a location."""
    try:
        pending = [MessageToDict(Struct.FromString(schema))]
    except ValueError:  # JSON has no NaN.
        return False
    while pending:
        match pending.pop():
            case {"type": "string" | "integer" | "number" | "boolean" | "null"}:
                pass
            case {"enum": list(values)} if not any(isinstance(each, dict | list) for each in values):
                pass
            case {"anyOf": list(parts)} | {"type": "array", "prefixItems": list(parts), "maxItems": _}:
                pending.extend(parts)
            case {"type": "array", "items": dict(item)} as array if "prefixItems" not in array:
                pending.append(item)
            case {"additionalProperties": False, "properties": dict(fields)} if fields.keys().isdisjoint(_URI_KEYS):
                pending.extend(fields.values())
            case {"additionalProperties": {"type": "integer" | "number" | "boolean"}} as it if "properties" not in it:
                pass
            case _:
                return False
    return True


def in_literals(literals: Iterable[Any]) -> Iterator[Location]:
    pending = [(each, False) for each in literals]
    while pending:
        literal, hashed = pending.pop()
        hashed = hashed or bool(literal.hash)
        match literal.WhichOneof("value"):
            case "collection":
                pending.extend((each, hashed) for each in literal.collection.literals)
            case "map":
                pending.extend((each, hashed) for _, each in sorted(literal.map.literals.items()))
            case "offloaded_metadata":
                yield Location(literal.offloaded_metadata.uri, offloaded=True)
            case "scalar" if literal.scalar.HasField("union"):
                pending.append((literal.scalar.union.value, hashed))
            case "scalar":
                for each in _in_scalar(literal.scalar):
                    yield each._replace(hashed=True) if hashed else each


def in_pickle(data: bytes) -> Iterator[Location]:
    """Every string that looks like a URI or an absolute path, because only unpickling would show its type."""
    with contextlib.suppress(ValueError):  # Not a pickle, or not from here on.
        for _, argument, _ in pickletools.genops(data):
            if isinstance(argument, str) and (argument.startswith("/") or "://" in argument[:16]):
                yield Location(argument)


def _in_scalar(scalar: Any) -> Iterator[Location]:
    match kind := scalar.WhichOneof("value"):
        case "blob":
            declared = scalar.blob.metadata.type
            is_file = declared.dimensionality == declared.SINGLE
            yield Location(scalar.blob.uri, pickled=declared.format == _PICKLE_FORMAT, is_data=True, is_file=is_file)
        case "structured_dataset" | "schema":
            yield Location(getattr(scalar, kind).uri, is_data=True)
        case "generic":
            with contextlib.suppress(ValueError):  # JSON has no NaN.
                yield from _in_structure(MessageToDict(scalar.generic))
        case "binary" if scalar.binary.tag == "msgpack":
            with contextlib.suppress(msgpack.UnpackException, ValueError, TypeError):
                yield from _in_structure(msgpack.unpackb(scalar.binary.value, use_list=False, strict_map_key=False))
        case "binary":
            yield from in_pickle(scalar.binary.value)


def _in_structure(value: object) -> Iterator[Location]:
    pending = [value]
    while pending:
        if isinstance(value := pending.pop(), dict):
            for key in _URI_KEYS:
                if isinstance(uri := value.get(key), str):
                    is_data = value.keys() >= FRAME_KEYS or value.keys() >= FILE_KEYS
                    yield Location(uri, pickled=key == "pickle_file", is_data=is_data, hashed=bool(value.get("hash")))
            pending.extend(value.values())
        elif isinstance(value, list | tuple):
            pending.extend(value)
