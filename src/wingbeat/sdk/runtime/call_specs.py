"""Remembers the parts of a call's specification that do not change: the hash of a function, and the schema and
transformer of a type.

The SDK parses the function's source, builds each schema and searches its registry anew for every call of a task or
trace. The other parts are cheap, and can differ between calls, as variables, links and custom cache policies do.
"""

from __future__ import annotations

import copy
import dataclasses
import functools
import inspect
import sys
from collections.abc import Callable, Iterator
from importlib import import_module
from typing import Any

from ..needs import replace, unmet

FEATURE = "remembered specifications"
_VERSION = "def flyte._cache.policy_function_body:FunctionBodyPolicy.get_version(self,salt,params)!"
_SCHEMAS = tuple(
    f"def flyte.types._type_engine:{name}Transformer.get_literal_type(self,t)!" for name in ("Dataclass", "Pydantic")
)
_TRANSFORMER = "def flyte.types:TypeEngine.get_transformer(python_type)!"
_ID_FIELDS = "def flyte.models:ActionID.__rich_repr__"
NEEDS = (_VERSION, *_SCHEMAS, _TRANSFORMER, "value flyte.types:TypeEngine._REGISTRY", _ID_FIELDS)
REMEMBERED = 1024


class _Call:
    """A computation that equals another if both are about the same object, with an equal `detail`. Equality of that
    object would not do: two functions with equal code can differ in their decorators and defaults."""

    def __init__(self, subject: object, detail: object, compute: Callable[[], Any]) -> None:
        self._subject, self._key, self.compute = subject, (id(subject), detail), compute

    def __hash__(self) -> int:
        return hash(self._key)

    def __eq__(self, other: object) -> bool:
        return isinstance(other, _Call) and self._key == other._key


@functools.lru_cache(REMEMBERED)
def _result(call: _Call) -> Any:
    return call.compute()


def _remembering_versions(original: Any) -> Any:
    @functools.wraps(original)
    def get_version(self: Any, salt: str, params: Any) -> Any:
        # A trace that is defined inside a task is a new function for each call of that task, with the same code.
        source = getattr(inspect.unwrap(params.func), "__code__", params.func)
        return _result(_Call(source, salt, functools.partial(original, self, salt, params)))

    return get_version


def _remembering_schemas(original: Any) -> Any:
    @functools.wraps(original)
    def get_literal_type(self: Any, t: Any) -> Any:
        # Callers change the message.
        return copy.deepcopy(_result(_Call(t, type(self), functools.partial(original, self, t))))

    return get_literal_type


def _remembering_transformers(original: Any) -> Any:
    engine = import_module("flyte.types").TypeEngine

    @functools.wraps(original)
    def get_transformer(python_type: Any) -> Any:
        # The search also registers the handlers of libraries that have been imported since the last one.
        state = len(sys.modules), *engine._REGISTRY.values()
        return _result(_Call(python_type, state, functools.partial(original, python_type)))

    return get_transformer


def _without_signature(original: Any) -> Any:
    """The SDK formats the id of each call for its debug log, and `rich` inspects the constructor's signature for it."""
    fields = dataclasses.fields(import_module("flyte.models").ActionID)

    def __rich_repr__(self: Any) -> Iterator[Any]:
        for field in fields:
            value = getattr(self, field.name)
            yield value if field.default is dataclasses.MISSING else (field.name, value, field.default)

    return __rich_repr__


def install() -> None:
    if not unmet(NEEDS):
        replace(_VERSION, _remembering_versions)
        replace(_TRANSFORMER, _remembering_transformers)
        replace(_ID_FIELDS, _without_signature)
        for need in _SCHEMAS:
            replace(need, _remembering_schemas)
