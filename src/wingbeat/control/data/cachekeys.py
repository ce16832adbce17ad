"""The key under which the outputs of a run's root action are cached.

Children bring theirs: the SDK computes it. This is the same computation, so that a task finds its outputs whether it
was the root of a run or a child. It starts from the inputs themselves, so it does not matter how they came, in the
request or uploaded before it.

That key depends on the order of the inputs: as declared for a task given as code, by name for a deployed one.
`normalize_key` removes the difference. It also adds the shape of nested lists and maps, whose boundaries the SDK omits.
"""

from __future__ import annotations

import base64
import contextlib
import hashlib
from collections.abc import Iterable, Iterator
from functools import partial
from typing import Any

import msgpack
import msgspec
from flyteidl2.core.interface_pb2 import TypedInterface, VariableEntry
from flyteidl2.core.types_pb2 import SimpleType
from flyteidl2.task.common_pb2 import Inputs

from wingbeat.control.data.declared_artifacts import declared
from wingbeat.resources import TaskAction
from wingbeat.resources.caps import ANNOTATION_CAPS
from wingbeat.sdk.values.metadata import ORDER_KEY, keys_of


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


def nested_inputs(template: Any) -> set[str]:
    """The inputs that count for caching, and are lists or maps of lists or maps."""

    def inner(declared: Any) -> Any:
        kind = declared.WhichOneof("type")
        return getattr(declared, kind) if kind in ("collection_type", "map_value_type") else None

    elements = {each.key: inner(each.value.type) for each in template.interface.inputs.variables}
    nested = {name for name, element in elements.items() if element is not None and inner(element) is not None}
    return nested - set(template.metadata.cache_ignore_input_vars)


def takes_dicts(interface: Any) -> bool:
    """Whether an input may have a dict, whose order the SDK's key omits."""
    pending = [each.value.type for each in interface.inputs.variables]
    for each in pending:
        if each.HasField("map_value_type") or each.simple == SimpleType.STRUCT:
            return True
        pending += [each.collection_type] if each.HasField("collection_type") else each.union_type.variants
    return False


def key_orders(literals: Iterable[Any]) -> Iterator[list[Any]]:
    """The keys of each map in their msgpack values, and of each map literal that is not sorted."""
    for literal in (each for each in literals if not each.hash):
        scalar = literal.scalar
        orders: list[list[Any]] = [keys_of(literal)] if ORDER_KEY in literal.metadata else []
        if scalar.binary.tag == "msgpack":
            with contextlib.suppress(msgpack.UnpackException, ValueError, TypeError):
                note = partial(_note_keys, orders)
                msgpack.unpackb(scalar.binary.value, object_pairs_hook=note, strict_map_key=False)
        yield from orders
        yield from key_orders(literal.collection.literals)
        yield from key_orders(value for _, value in sorted(literal.map.literals.items()))
        if scalar.HasField("union"):
            yield from key_orders([scalar.union.value])


def _note_keys(orders: list[list[Any]], pairs: list[tuple[Any, Any]]) -> None:
    orders.append([key for key, _ in pairs])


def shape_hash(inputs: Any, template: Any) -> str:
    """Of the lengths and keys in `nested_inputs`. Empty if there are none."""

    def shape(literal: Any) -> Any:
        kind = None if literal.hash else literal.WhichOneof("value")
        if kind == "map":
            return {key: shape(value) for key, value in sorted(literal.map.literals.items())}
        return [shape(each) for each in literal.collection.literals] if kind == "collection" else 0

    nested = nested_inputs(template)
    shapes = {named.name: shape(named.value) for named in inputs.literals if named.name in nested}
    return _digest(msgspec.json.encode(sorted(shapes.items()))) if shapes else ""


def normalize_key(action: TaskAction, template: Any, inputs: Any) -> None:
    """Give a new action the key of its inputs sorted by name, with their shape. A key that a client computed in another
    way only gets the shape."""
    given = action.spec.cache_key
    if not given:
        return
    key = _sorted_key(template, inputs)
    if key != given and given != root_cache_key(template, inputs):
        key = given
    action.spec.cache_key = _with_shape(key, template, inputs)


def separate_capped(action: TaskAction) -> None:
    """Give a new action of a capped run a key that only runs with the same caps have. That includes a task that fits,
    because its result may come from a child that does not."""
    if action.spec.cache_key:
        action.spec.cache_key = _with_caps(action.spec.cache_key, action)


def key_with(action: TaskAction, template: Any, inputs: Any) -> str:
    """The key that the action has with these inputs, unless its client has computed another."""
    return _with_caps(_with_shape(_sorted_key(template, inputs), template, inputs), action)


def _sorted_key(template: Any, inputs: Any) -> str:
    return root_cache_key(template, Inputs(literals=sorted(inputs.literals, key=lambda named: named.name)))


def _with_shape(key: str, template: Any, inputs: Any) -> str:
    if shape := shape_hash(inputs, template):  # An entry under the SDK's key may be of another shape.
        key = _digest(f"{key}{shape}".encode())
    if template.metadata.produces_artifacts and (outputs := sorted(declared(inputs))):
        # A caller's declaration replaces the task's own in the outputs, so only calls that declare can share those.
        key = _digest(f"{key}{outputs}".encode())
    return key


def _with_caps(key: str, action: TaskAction) -> str:
    annotations = action.metadata.annotations
    return _digest(f"{key}{annotations[ANNOTATION_CAPS]}".encode()) if ANNOTATION_CAPS in annotations else key
