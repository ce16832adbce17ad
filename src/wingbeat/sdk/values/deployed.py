"""The records of a deployed task. The SDK guesses their classes from a schema, which has no default factories."""

from __future__ import annotations

import collections
import functools
import operator
from collections.abc import Callable, Collection, Mapping
from importlib import import_module
from types import FunctionType, UnionType
from typing import Any, Union, get_args, get_origin

from .fields import fields_of, is_guessed, is_model, is_record, stored_data_class
from .repairs import spelling

_SCHEMA = "__wingbeat_schema__"


def keeping_schema(guess: Callable[..., Any]) -> Callable[..., Any]:
    @functools.wraps(guess)
    def guess_class(schema: Any, *args: Any, **kwargs: Any) -> Any:
        cls = guess(schema, *args, **kwargs)
        _read_names(cls)
        setattr(cls, _SCHEMA, schema)
        return cls

    return guess_class


def _readers(fields: Collection[str]) -> tuple[Callable[[Any], Any], Callable[[Any], Any]]:
    """A schema has only a field's alias, but with `populate_by_name` the field's name is stored, which is spelled like
    the alias: see `repairs`. One function finds the field for a name, and the other gives data the schema's keys.

    They refer to nothing in this package, because a pickle of a guessed class contains them."""
    spell, known = FunctionType(spelling.__code__, {}), frozenset(fields)
    spellings = collections.Counter(map(spell, known))
    by_spelling = {spell(name): name for name in known if spellings[spell(name)] == 1}

    def field_of(name: Any) -> Any:
        return by_spelling.get(spell(name), name) if isinstance(name, str) and name[:1] != "_" else name

    def moved(data: Any) -> Any:
        if not isinstance(data, dict) or data.keys() <= known:
            return data
        return {key if field_of(key) in data else field_of(key): value for key, value in data.items()}

    return field_of, moved


def _read_names(guessed: Any) -> None:
    """Makes the class take a field's name for its alias. The SDK guesses a dataclass for a model in a list or dict."""
    is_dataclass = not hasattr(guessed, "model_validate")
    field_of, moved = _readers(guessed.__dataclass_fields__ if is_dataclass else guessed.model_fields)
    before = import_module("pydantic_core").core_schema.no_info_before_validator_function
    guessed.__get_pydantic_core_schema__ = staticmethod(lambda source, handler: before(moved, handler(source)))
    if is_dataclass:
        return
    base = guessed.__base__

    def is_name(model: Any, name: str) -> bool:
        return field_of(name) != name and name not in (model.model_extra or ())

    def get_attribute(model: Any, name: str) -> Any:
        return getattr(model, field_of(name)) if is_name(model, name) else base.__getattr__(model, name)

    def set_attribute(model: Any, name: str, value: Any) -> None:
        base.__setattr__(model, field_of(name) if is_name(model, name) else name, value)

    guessed.__getattr__, guessed.__setattr__ = get_attribute, set_attribute
    guessed.model_rebuild(force=True)


def with_any_items(guess: Callable[..., Any]) -> Callable[..., Any]:
    """The SDK takes a tuple in a record for a list of strings."""

    @functools.wraps(guess)
    def guess_type(element_property: Any, *args: Any, **kwargs: Any) -> Any:
        is_tuple = isinstance(element_property, dict) and "prefixItems" in element_property
        return list[Any] if is_tuple else guess(element_property, *args, **kwargs)

    return guess_type


def schema_of(cls: Any) -> Mapping[str, Any] | None:
    """That from which it was guessed."""
    return getattr(cls, _SCHEMA, None)


def real_class(value: Any, declared: Any) -> Any:
    """The value's own class, if that is what the receiver has in place of a guessed one. Otherwise `declared`."""
    if not is_record(value):
        return declared
    if not is_model(value) and get_origin(declared) in (Union, UnionType):
        variants = tuple(real_class(value, each) for each in get_args(declared))
        return declared if variants == get_args(declared) else functools.reduce(operator.or_, variants)
    if not is_guessed(declared):
        return declared
    if is_model(value):  # The SDK encodes a model by its own class anyway.
        return type(value) if hasattr(declared, "model_validate") else declared
    cls: type = type(value)
    schema = None if is_guessed(cls) else schema_of(declared)
    return cls if schema and schema == _own_schema(cls) else declared


@functools.lru_cache(maxsize=1000)
def _own_schema(cls: type) -> Any:
    engine = import_module("flyte.types").TypeEngine
    return schema_of(engine.guess_python_type(engine.to_literal_type(cls)))


def only_given(value: Any, encoded: bytes) -> bytes:
    """Without the defaults that a guessed class has added to `value`, so that the real class fills in its own."""
    msgpack = import_module("msgpack")
    return bytes(msgpack.packb(_given(value, msgpack.unpackb(encoded, strict_map_key=False))))


def _given(value: Any, data: Any) -> Any:
    if is_model(value) and is_guessed(type(value)) and not stored_data_class(value):
        value = {name: each for name, each in fields_of(value).items() if not _is_default(value, name, each)}
    if isinstance(value, Mapping) and isinstance(data, dict):
        if all(key in data for key in value):
            return {key: _given(value[key], each) for key, each in data.items() if key in value}
        if len(value) == len(data):  # Its keys were converted.
            return {key: _given(each, data[key]) for key, each in zip(data, value.values(), strict=True)}
    if isinstance(value, (list, tuple)) and isinstance(data, list) and len(value) == len(data):
        return list(map(_given, value, data))
    return data


def _is_default(model: Any, name: str, value: Any) -> bool:
    field = type(model).model_fields.get(name)
    is_unset = field is not None and name not in model.model_fields_set
    return is_unset and bool(value == field.get_default(call_default_factory=True))
