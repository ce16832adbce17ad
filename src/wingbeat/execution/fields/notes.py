"""Keeps fields that a message would otherwise lose, so that they can be reviewed after it was stored.

The binary parser keeps unknown fields. The JSON parser drops them, and so does copying a message field by field. Those
are written into the message as notes: JSON, in the highest field number that protobuf allows.
"""

from __future__ import annotations

import base64
import json
from collections.abc import Iterator
from typing import Any

import msgspec
from google.protobuf.message import Message
from google.protobuf.unknown_fields import UnknownFieldSet
from google.protobuf.wrappers_pb2 import BytesValue

from wingbeat.execution.fields.baseline import BASELINE

_NOTE_NUMBER = 2**29 - 1
_NOTE_TAG = b"\xfa\xff\xff\xff\x0f"


class NewField(msgspec.Struct, frozen=True):
    """A field outside the baseline, or an enum value that JSON gave by an unknown name."""

    message: str
    """The full name of its message."""
    field: int | str
    """Its number, or its name if it came as JSON."""
    value: Any


class _Note(msgspec.Struct, array_like=True):
    message: str
    field: int | str
    value: Any
    binary: bool = False


def new_fields(message: Message) -> Iterator[NewField]:
    """Those set directly in `message`. The result is the same whether or not the installed flyteidl2 has them: text
    and messages are bytes."""
    name = message.DESCRIPTOR.full_name
    for field, value in message.ListFields():
        if field.number not in BASELINE[name] and (raw := _raw(value)):
            yield NewField(name, field.number, raw)
    for unknown in UnknownFieldSet(message):  # type: ignore[attr-defined]  # iterates by __getitem__
        if unknown.field_number != _NOTE_NUMBER:
            if raw := _raw(unknown.data):
                yield NewField(name, unknown.field_number, raw)
            continue
        try:
            note = msgspec.json.decode(unknown.data, type=_Note)
            yield NewField(note.message, note.field, base64.b64decode(note.value) if note.binary else note.value)
        except (ValueError, TypeError, RecursionError):
            yield NewField(name, _NOTE_NUMBER, True)


def _raw(value: Any) -> bytes | int | float:
    if isinstance(value, Message):
        return bytes(value.SerializeToString())
    if isinstance(value, str):
        return value.encode()
    return value if isinstance(value, bytes | int | float) else len(value)


def _add(target: Message, new: NewField) -> None:
    note = msgspec.json.encode(_Note(new.message, new.field, new.value, isinstance(new.value, bytes)))
    # A BytesValue is one byte of tag, then the length and the data.
    target.MergeFromString(_NOTE_TAG + BytesValue(value=note).SerializeToString()[1:])


def carry_over(source: Message, target: Message) -> None:
    """Note the new fields set directly in `source` in `target`, which is stored in its place."""
    if source.DESCRIPTOR.full_name in BASELINE:
        for new in list(new_fields(source)):
            _add(target, new)


def note_json(document: bytes, message: Message) -> None:
    """Note what the JSON parser skipped when it read `document` into `message`."""
    if message.DESCRIPTOR.full_name in BASELINE:
        _compare(json.loads(document), message)


def _compare(given: Any, message: Message) -> None:
    descriptor = message.DESCRIPTOR
    if not isinstance(given, dict) or descriptor.full_name not in BASELINE:
        return
    for key, value in given.items():
        if _is_empty(value):
            continue
        field = descriptor.fields_by_camelcase_name.get(key) or descriptor.fields_by_name.get(key)
        if field is None:
            _add(message, NewField(descriptor.full_name, key, value))
        elif field.enum_type is not None and field.enum_type.full_name in BASELINE:
            if isinstance(value, str) and not value.isdigit() and value not in field.enum_type.values_by_name:
                _add(message, NewField(descriptor.full_name, key, value))
        elif field.message_type is not None and field.message_type.full_name in BASELINE:
            parsed = getattr(message, field.name)
            for part, inner in [(value, parsed)] if isinstance(parsed, Message) else zip(value, parsed, strict=False):
                _compare(part, inner)


def _is_empty(value: Any) -> bool:
    """JSON encoders may write out default values."""
    return all(map(_is_empty, value.values())) if isinstance(value, dict) else not value
