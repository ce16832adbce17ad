"""Members of live classes that only released callers use.

Each module here adds members with `member_of`. `MEMBERS` in `wingbeat._aliases` names it, so that it is imported right
after its live module. It should therefore import nothing that the live module has not imported.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import cached_property
from typing import Any, TypeVar

M = TypeVar("M")


def member_of(cls: type, kind: Callable[[Any], Any] | None = None) -> Callable[[M], M]:
    """Add the decorated function to `cls` under its own name: as a method, or as a `kind` such as `property`."""

    def add(function: Any) -> Any:
        member = kind(function) if kind else function
        setattr(cls, function.__name__, member)
        if isinstance(member, cached_property):
            member.__set_name__(cls, function.__name__)
        return function

    return add
