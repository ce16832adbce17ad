"""Remembers the parts of a call's specification that cannot change: the hash of a function, and the schema of a class.

The SDK parses the function's source and builds each schema anew for every call of a task or trace. The other parts are
cheap, and can differ between calls, as variables, links and custom cache policies do.
"""

from __future__ import annotations

import copy
import functools
import inspect
from collections.abc import Callable
from typing import Any

from ..needs import replace, unmet

FEATURE = "remembered specifications"
_VERSION = "def flyte._cache.policy_function_body:FunctionBodyPolicy.get_version(self,salt,params)!"
_SCHEMAS = tuple(
    f"def flyte.types._type_engine:{name}Transformer.get_literal_type(self,t)!" for name in ("Dataclass", "Pydantic")
)
NEEDS = (_VERSION, *_SCHEMAS)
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


def install() -> None:
    if not unmet(NEEDS):
        replace(_VERSION, _remembering_versions)
        for need in _SCHEMAS:
            replace(need, _remembering_schemas)
