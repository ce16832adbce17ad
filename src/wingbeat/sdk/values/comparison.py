"""Finds where a decoded value differs from the one that was encoded. A lossless conversion is no difference."""

from __future__ import annotations

import contextlib
import datetime as dt
import difflib
import enum
import numbers
import sys
from collections import deque
from collections.abc import Iterable, Mapping, Set
from decimal import Decimal
from typing import Any, NamedTuple

from .attributes import MISSING, is_cache, reset_attributes
from .fields import PLAIN, Path, fields_of, is_guessed, is_model, is_record, stored_data_class
from .plain_data import dropped_keys, field_names, validated

SHOWN = 60
"""A longer value is not shown, and never a part of it, which the masking of secrets would miss."""
SECRET = (
    "is a secret, whose value is never stored. Remove the field, give the receiving task a `flyte.Secret`, and read "
    "it there"
)
DECLARE = "Declare a type that can hold this value, or convert it before you pass it"
TAG = (
    "Only fields are stored, not their class. Declare the class that you pass; in a union, give each class a field "
    "such as `kind: Literal[...]` that tells them apart"
)
_KEEP = (
    "Pass a value of the declared type. Each field must be stored, and stay the same when its class is built again "
    "from the stored fields"
)
_UNDECLARED = (
    "does not declare it. Declare it as a field, with `field(init=False, compare=False)` if it need not arrive"
)
_SEQUENCES = (list, tuple, deque, range)


class Difference(NamedTuple):
    path: Path
    text: str
    """Continues a sentence that begins with the path, and says what to do."""

    def below(self, step: str) -> Difference:
        return self._replace(path=(step, *self.path))


class Comparison:
    """Compares a value with what `encoded` decodes to, in time that is linear in its size, and without any I/O.

    `parsed` is for plain data that stands for a record: its text may become a time or an enum, and the fields that it
    leaves out get their defaults.
    """

    def __init__(self, encoded: bytes, *, parsed: bool = False) -> None:
        self._encoded, self._parsed = encoded, parsed

    def difference(self, sent: Any, got: Any) -> Difference | None:
        """The first one."""
        if type(sent) in PLAIN and type(sent) is type(got):
            return None if sent == got or (sent != sent and got != got) else _changed(sent, got, _KEEP)
        if is_secret(sent):
            return None if self._is_left_out(sent, got) else Difference((), SECRET)
        if stored := stored_data_class(sent):
            return None if isinstance(got, stored) or is_guessed(type(got)) else _changed(sent, got, TAG)
        if is_record(sent):
            return self._of_records(sent, got)
        if isinstance(sent, Mapping):
            return self._of_plain_data(sent, got) if is_record(got) else self._of_mappings(sent, got)
        if isinstance(sent, (*_SEQUENCES, Set)):
            return self._of_collections(sent, got)
        if hasattr(sent, "tolist") and not isinstance(sent, type):  # NumPy's numbers and arrays
            return self.difference(sent.tolist(), got.tolist() if hasattr(got, "tolist") else got)
        if self._parsed and isinstance(sent, (str, int, float)) and not isinstance(got, (*PLAIN, *_SEQUENCES, Set)):
            return None
        return None if _is_equal(sent, got) else _changed(sent, got, _KEEP if type(sent) is type(got) else DECLARE)

    def _is_left_out(self, secret: Any, got: Any) -> bool:
        """Whether it is empty, or the receiver makes it by itself, as a default that reads a variable does."""
        value = secret.get_secret_value()
        text = value if isinstance(value, bytes) else str(value).encode(errors="replace")
        return bool(secret == got) and not (text and text in self._encoded)

    def _first(self, step: str, pairs: Iterable[tuple[Any, Any, Any]]) -> Difference | None:
        """Each pair comes after its key, which the format `step` turns into a step of the path."""
        for key, sent, got in pairs:
            if found := self.difference(sent, got):
                return found.below(step.format(key))
        return None

    def _of_records(self, sent: Any, got: Any) -> Difference | None:
        if is_guessed(type(sent)) and type(sent) is not type(got):
            return None  # It was read from stored data, and its class only approximates the declared one.
        if is_guessed(type(got)) and not is_guessed(type(sent)):
            return self._of_plain_data(fields_of(sent), got)
        if not _is_same_class(type(sent), type(got)):
            return _changed(sent, got, TAG if is_record(got) else DECLARE)
        fields = fields_of(sent)
        if self._parsed and is_model(sent):
            fields = {name: value for name, value in fields.items() if name in sent.model_fields_set}
        found = self._of_fields(fields, got)
        if not is_model(sent):
            return found or self._of_attributes(sent, got)
        return found and self._of_fields(_converted(sent, fields, got), got)

    def _of_attributes(self, sent: Any, got: Any) -> Difference | None:
        for name, value, arrived in reset_attributes(sent, got):
            is_absent = arrived is MISSING or arrived is None
            differs = value is not arrived and (is_absent or self.difference(value, arrived))
            if differs and not is_cache(type(sent), name, value, arrived):
                return Difference((f".{name}",), f"would be lost, because {type(sent).__name__} {_UNDECLARED}")
        return None

    def _of_fields(self, fields: Mapping[str, Any], got: Any) -> Difference | None:
        arrived = fields_of(got)
        if (lost := next((name for name in fields if name not in arrived), None)) is not None:
            return Difference((f".{lost}",), f"would be lost, because {type(got).__name__} does not keep it. {_KEEP}")
        return self._first(".{}", ((name, value, arrived[name]) for name, value in fields.items()))

    def _of_plain_data(self, sent: Mapping[Any, Any], got: Any) -> Difference | None:
        """The SDK takes a dict for a record. What it means for a model is up to the model's validators."""
        comparison = Comparison(self._encoded, parsed=True)
        if not is_model(got):
            return comparison._of_fields(sent, got)
        try:
            model = validated(type(got), sent)
        except ValueError:
            return _changed(sent, got, DECLARE)
        return unknown_key(sent, model) or comparison.difference(model, got)

    def _of_mappings(self, sent: Mapping[Any, Any], got: Any) -> Difference | None:
        if not isinstance(got, Mapping):
            return _changed(sent, got, DECLARE)
        if self._parsed and len(sent) == len(got):  # Its keys may have been parsed too.
            return self._first("[{!r}]", zip(sent, sent.values(), got.values(), strict=True))
        for key in sent:
            if key not in got:
                return Difference((f"[{key!r}]",), f"would be lost, or get another key. {DECLARE}")
        return self._first("[{!r}]", ((key, value, got[key]) for key, value in sent.items()))

    def _of_collections(self, sent: Any, got: Any) -> Difference | None:
        if not isinstance(got, (*_SEQUENCES, Set)) or len(sent) != len(got):
            return _changed(sent, got, DECLARE)
        if isinstance(sent, Set) or isinstance(got, Set):
            return self._of_sets(sent, got)
        if sent == got and PLAIN.issuperset(map(type, sent)):
            return None
        return self._first("[{}]", zip(range(len(sent)), sent, got, strict=True))

    def _of_sets(self, sent: Any, got: Any) -> Difference | None:
        """Members that have no equal, such as NaN, are paired by their text."""
        try:
            ours, theirs = set(sent) - set(got), set(got) - set(sent)
        except TypeError:
            return _changed(sent, got, DECLARE)
        if self._parsed:
            return None
        if any(map(is_secret, sent)):
            return Difference((), SECRET)
        return self._of_collections(sorted(ours, key=repr), sorted(theirs, key=repr))


def unknown_key(data: Mapping[Any, Any], model: Any) -> Difference | None:
    """The first one that was dropped when `model` was validated from `data`."""
    for path, key, record in dropped_keys(data, model):
        close = difflib.get_close_matches(str(key), list(field_names(record)), n=1)
        advice = f"Write `{close[0]}`, or remove it" if close else "Remove it"
        text = f"would be lost, because {type(record).__name__} has no such field. {advice}"
        return Difference((*path, f".{key}"), text)
    return None


def _converted(model: Any, fields: Mapping[str, Any], got: Any) -> dict[str, Any]:
    """Its `fields` as its class converts them. Pydantic validates neither a default nor an assigned text or member."""
    converted, arrived = dict(fields), fields_of(got)
    for name, value in fields.items():
        is_parsed = isinstance(value, (str, enum.Enum)) and type(arrived.get(name)) is not type(value)
        if is_parsed or name not in model.model_fields_set:
            with contextlib.suppress(Exception):  # It runs the class's own validators.
                model.__pydantic_validator__.validate_assignment(copy := model.model_copy(), name, value, strict=False)
                converted[name] = vars(copy)[name]
    return converted


def is_secret(value: Any) -> bool:
    types = sys.modules.get("pydantic.types")
    return types is not None and isinstance(value, (types.SecretStr, types.SecretBytes, types.Secret))


def _is_same_class(sent: type, got: type) -> bool:
    """Also with other type arguments, or defined again, as in a notebook or a script that is imported by its name."""
    sent, got = (getattr(each, "__pydantic_generic_metadata__", {}).get("origin") or each for each in (sent, got))
    modules = {sent.__module__, got.__module__}
    return sent is got or (sent.__qualname__ == got.__qualname__ and len(modules - {"__main__"}) <= 1)


def _is_equal(sent: Any, got: Any) -> bool:
    """For values without parts."""
    if isinstance(sent, enum.Enum) and isinstance(got, enum.Enum):
        return _is_same_class(type(sent), type(got)) and sent.name == got.name
    if isinstance(got, dt.datetime) and type(sent) is dt.date:
        sent = dt.datetime.combine(sent, dt.time.min)
    if isinstance(sent, dt.datetime) and isinstance(got, dt.datetime):
        return sent.replace(tzinfo=None) == got.replace(tzinfo=None) and sent.utcoffset() == got.utcoffset()
    if isinstance(sent, float) and isinstance(got, Decimal):
        got = float(got)
    if isinstance(sent, numbers.Number) and isinstance(got, numbers.Number):
        return bool(sent == got or (sent != sent and got != got))
    if type(sent) is type(got) and not any("__eq__" in vars(each) for each in type(sent).__mro__[:-1]):
        return True  # The class has its own serializer, and does not say what equal means.
    try:
        return bool(sent == got)
    except Exception:  # It compares its elements, and has no single answer.
        return type(sent) is type(got)


def _changed(sent: Any, got: Any, advice: str) -> Difference:
    return Difference((), f"is {shown(sent)}, but would arrive as {shown(got)}. {advice}")


def shown(value: Any) -> str:
    if isinstance(value, (*PLAIN, enum.Enum, numbers.Number)) and len(text := repr(value)) <= SHOWN:
        return text
    kind = f"of type {type(value).__name__}"
    return f"{value} ({kind})" if isinstance(value, (dt.date, dt.time, dt.timedelta)) else f"a value {kind}"
