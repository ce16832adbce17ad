"""The URIs of the files, folders and data frames in literals. Pure; nothing is unpickled."""

from __future__ import annotations

import contextlib
import pickletools
from collections.abc import Iterable, Iterator
from typing import Any, NamedTuple

import msgpack
from flyteidl2.core.types_pb2 import SimpleType
from google.protobuf.json_format import MessageToDict

_URI_KEYS = ("path", "uri", "pickle_file")
"""How the SDK stores a File or Dir, a DataFrame, and a pickled dict inside a structured value."""
_PICKLE_FORMAT = "PythonPickle"
_STRUCTURED = (SimpleType.STRUCT, SimpleType.BINARY)


class Location(NamedTuple):
    """A URI in a value. An offloaded literal or a pickle may hold further ones."""

    uri: str
    offloaded: bool = False
    pickled: bool = False


def may_name_data(interface: Any, side: str = "outputs") -> bool:
    """False if all outputs or inputs of a `TypedInterface` are primitives, or lists, maps and unions of them."""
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
            case _ if kind != "simple" or declared.simple in _STRUCTURED:
                return True
    return False


def in_literals(literals: Iterable[Any], *, hashed: bool = True) -> Iterator[Location]:
    """Without `hashed`, values that their author gave a hash are left out."""
    pending = list(literals)
    while pending:
        literal = pending.pop()
        match literal.WhichOneof("value") if hashed or not literal.hash else None:
            case "collection":
                pending.extend(literal.collection.literals)
            case "map":
                pending.extend(literal.map.literals.values())
            case "offloaded_metadata":
                yield Location(literal.offloaded_metadata.uri, offloaded=True)
            case "scalar" if literal.scalar.HasField("union"):
                pending.append(literal.scalar.union.value)
            case "scalar":
                yield from _in_scalar(literal.scalar)


def in_pickle(data: bytes) -> Iterator[Location]:
    """Every string that looks like a URI or an absolute path, because only unpickling would show its type."""
    with contextlib.suppress(ValueError):  # Not a pickle, or not from here on.
        for _, argument, _ in pickletools.genops(data):
            if isinstance(argument, str) and (argument.startswith("/") or "://" in argument[:16]):
                yield Location(argument)


def _in_scalar(scalar: Any) -> Iterator[Location]:
    match kind := scalar.WhichOneof("value"):
        case "blob":
            yield Location(scalar.blob.uri, pickled=scalar.blob.metadata.type.format == _PICKLE_FORMAT)
        case "structured_dataset" | "schema":
            yield Location(getattr(scalar, kind).uri)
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
                    yield Location(uri, pickled=key == "pickle_file")
            pending.extend(value.values())
        elif isinstance(value, list | tuple):
            pending.extend(value)
