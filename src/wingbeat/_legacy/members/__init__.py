"""Members of live classes that only released callers use.

Each module here adds members with `member_of`. `MEMBERS` in `wingbeat._aliases` names it, so that it is imported right
after its live module. It should therefore import nothing that the live module has not imported.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, TypeVar

M = TypeVar("M")


def member_of(cls: type) -> Callable[[M], M]:
    """Add the decorated function or property to `cls`, under its own name."""

    def add(member: Any) -> Any:
        function: Any = member.fget if isinstance(member, property) else member
        setattr(cls, function.__name__, member)
        return member

    return add
