"""The principal of the current request."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from contextvars import ContextVar

from wingbeat.auth.principal import UNRESTRICTED, Principal

# Tasks and callbacks copy the context they are created in. They share this list, so emptying it reaches them all.
_current: ContextVar[list[Principal] | None] = ContextVar("principal", default=None)


@contextmanager
def acting_as(principal: Principal) -> Iterator[None]:
    """Set the caller for this block. Tasks started in it share the caller only until the block ends."""
    cell = [principal]
    token = _current.set(cell)
    try:
        yield
    finally:
        cell.clear()
        _current.reset(token)


def caller() -> Principal:
    """Outside a request, the server itself."""
    cell = _current.get()
    return cell[0] if cell else UNRESTRICTED


def caller_name(fallback: str) -> str:
    """The name to record for a change: the verified one if there is one."""
    return caller().name or fallback
