"""The attributes of a dataclass that are no fields. They are not stored, so the receiver has what its class sets."""

from __future__ import annotations

import dis
import enum
import functools
import inspect
import itertools
import types
from collections import deque
from collections.abc import Iterator
from typing import Any

from ..runtime.fills import Scope, Variable, is_lazy, is_memo
from .fields import is_record, parts_of

MISSING: Any = object()
"""In place of an attribute that the receiver lacks."""
MAX_PARTS = 100
"""Of a value that is inspected to tell data from a client."""
_DATA = ("builtins", "collections", "datetime", "decimal", "numpy", "pandas", "pathlib", "uuid")


def reset_attributes(sent: Any, got: Any) -> Iterator[tuple[str, Any, Any]]:
    """The name and both values of each public one that holds data, and that the receiver has in its initial state.

    Not one that the class computes, which may differ each time, as the present time does."""
    cls: type = type(sent)
    for name, value in getattr(sent, "__dict__", {}).items():
        if name in sent.__dataclass_fields__ or name.startswith("_"):
            continue
        if isinstance(default := inspect.getattr_static(cls, name, MISSING), functools.cached_property):
            continue
        arrived = vars(got).get(name, default)
        if (name not in vars(got) or _is_empty(arrived) or name in _set_to_constants(cls)) and _is_data(value):
            yield name, value, arrived


def is_cache(cls: type, name: str, value: Any, arrived: Any) -> bool:
    """Whether the class fills the attribute again when it needs it."""
    if isinstance(value, dict) and "cache" in name.lower():
        return True
    code = next((each for each in _methods(cls) if name in each.co_names), None)
    variable = Variable(name, Scope.ATTRIBUTE, code, frozenset(each.__name__ for each in cls.__mro__))
    if isinstance(value, dict) and is_memo(variable, list(itertools.islice(value.values(), MAX_PARTS))):
        return True
    return _is_empty(arrived) and is_lazy(variable, value, is_data=True)


def _is_empty(value: Any) -> bool:
    return value is None or value is MISSING or (isinstance(value, (list, dict, set, deque)) and not value)


def _is_data(value: Any) -> bool:
    """As opposed to a client, a connection or a function, or to something that holds one."""
    for _, part in itertools.islice(parts_of(value), MAX_PARTS):
        is_known = is_record(part) or isinstance(part, enum.Enum) or type(part).__module__.partition(".")[0] in _DATA
        if callable(part) or isinstance(part, Iterator) or not is_known:
            return False
    return True


def _methods(cls: type) -> Iterator[types.CodeType]:
    for member in (member for each in cls.__mro__ for member in vars(each).values()):
        function = member.fget if isinstance(member, property) else member
        if inspect.isfunction(function):
            yield function.__code__


@functools.lru_cache(maxsize=1000)
def _set_to_constants(cls: type) -> frozenset[str]:
    """The attributes to which `__post_init__` assigns only literals, as in `self.fitted = False`."""
    is_constant: dict[str, bool] = {}
    for code in (each for each in _methods(cls) if each.co_name == "__post_init__"):
        steps = list(dis.get_instructions(code))
        for value, holder, store in zip(steps, steps[1:], steps[2:], strict=False):
            if store.opname == "STORE_ATTR":
                is_literal = value.opname in ("LOAD_CONST", "LOAD_SMALL_INT") and not holder.is_jump_target
                is_constant[store.argval] = is_literal and is_constant.get(store.argval, True)
    return frozenset(name for name in is_constant if is_constant[name])
