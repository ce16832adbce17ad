"""The key under which the outputs of a run's root action are cached.

Children bring theirs: the SDK computes it. This is the same computation, so that a task finds its outputs whether it
was the root of a run or a child. It starts from the inputs themselves, so it does not matter how they came, in the
request or uploaded before it.

That key depends on the order of the inputs: as declared for a task given as code, by name for a deployed one.
`normalize_key` removes the difference.
"""

from __future__ import annotations

import base64
import hashlib
from typing import Any

import msgspec
from flyteidl2.core.interface_pb2 import TypedInterface, VariableEntry
from flyteidl2.task.common_pb2 import Inputs

from wingbeat.engine.caching import ANNOTATION_SDK_KEY
from wingbeat.resources import TaskAction


def _digest(data: bytes) -> str:
    return base64.b64encode(hashlib.sha256(data).digest()).decode()


def inputs_hash(inputs: Any, template: Any) -> str:
    """Of the literals that count for caching, in the order given; the context does not count."""
    ignored = set(template.metadata.cache_ignore_input_vars)
    counted = [named for named in inputs.literals if named.name not in ignored]
    if not counted:
        return ""
    return _digest(b"".join(named.name.encode() + b":" + _content(named.value) + b";" for named in counted))


def _content(literal: Any) -> bytes:
    """What a literal counts as: the hash that its author gave it, or what is in it."""
    if literal.hash:
        return str(literal.hash).encode()
    kind = literal.WhichOneof("value")
    if kind == "collection":
        return b"".join(map(_content, literal.collection.literals))
    if kind == "map":
        return b"".join(key.encode() + _content(value) for key, value in sorted(literal.map.literals.items()))
    if kind == "scalar" and literal.scalar.binary.tag == "msgpack":
        packed = literal.scalar.binary.value
        ordered = _ordered(packed)
        if ordered != packed:
            changed = type(literal)()
            changed.CopyFrom(literal)
            changed.scalar.binary.value = ordered
            literal = changed
    return bytes(literal.SerializeToString(deterministic=True))


def _ordered(packed: bytes) -> bytes:
    """The same msgpack with the keys of its maps in order: those of an untyped dict come as they were put in."""
    encode = msgspec.msgpack.encode

    def ordered(value: Any) -> Any:
        if isinstance(value, dict):
            return {key: ordered(value[key]) for key in sorted(value, key=encode)}
        return [ordered(each) for each in value] if isinstance(value, list) else value

    try:
        return encode(ordered(msgspec.msgpack.decode(packed)))
    except (msgspec.MsgspecError, TypeError, ValueError, OverflowError):
        return packed


def interface_hash(interface: Any) -> str:
    """Variables sorted by name."""
    ordered = TypedInterface()
    for side in ("inputs", "outputs"):
        source = getattr(interface, side)
        if interface.HasField(side):
            entries = [VariableEntry(key=v.key, value=v.value) for v in sorted(source.variables, key=lambda v: v.key)]
            getattr(ordered, side).variables.extend(entries)
            getattr(ordered, side).SetInParent()
    return _digest(ordered.SerializeToString(deterministic=True))


def root_cache_key(template: Any, inputs: Any) -> str:
    """Empty when the task does not cache."""
    if not template.metadata.discoverable:
        return ""
    parts = (
        inputs_hash(inputs, template),
        template.id.name,
        interface_hash(template.interface),
        template.metadata.discovery_version,
    )
    return _digest("".join(parts).encode())


def normalize_key(action: TaskAction, template: Any, inputs: Any) -> None:
    """Give a new action the key of its inputs sorted by name. A key that a client computed in another way is kept."""
    given = action.spec.cache_key
    if not given:
        return
    key = root_cache_key(template, Inputs(literals=sorted(inputs.literals, key=lambda named: named.name)))
    if key != given and given == root_cache_key(template, inputs):
        action.spec.cache_key = key
        action.metadata.annotations[ANNOTATION_SDK_KEY] = given
