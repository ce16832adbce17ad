"""Replaces the body of one call of a trace. The SDK runs it even after a recorded None or the items of a generator."""

from __future__ import annotations

import functools
import gc
import threading
import types
from collections.abc import Callable
from importlib import import_module
from typing import Any

Substitute = Callable[[Callable[[], Any]], Any]
"""Is called in place of a traced function, with the call that it replaces."""
_lock = threading.Lock()
_bodies: dict[Any, _Body] = {}


class _Body:
    """The variable in which the SDK's wrapper keeps a traced function. It has a stand-in only while a substitute waits
    to be called, which the wrapper does right after our hook has returned."""

    def __init__(self, function: Any, cell: types.CellType) -> None:
        self.function, self.cell = function, cell
        self.substitutes: dict[Any, Substitute] = {}

        def stand_in(*args: Any, **kwargs: Any) -> Any:
            substitute = self._take(getattr(import_module("flyte").ctx(), "action", None))
            return substitute(lambda: function(*args, **kwargs)) if substitute else function(*args, **kwargs)

        self.stand_in = functools.update_wrapper(stand_in, function)
        vars(stand_in)["_wingbeat_original"] = function

    def _take(self, action: Any) -> Substitute | None:
        with _lock:
            substitute = self.substitutes.pop(action, None)
            if not self.substitutes:
                self.cell.cell_contents = self.function
                if "<locals>" in self.function.__qualname__:  # Each call of the outer function makes another.
                    _bodies.pop(self.function, None)
            return substitute


def original_of(function: Any) -> Any:
    return getattr(function, "_wingbeat_original", function)


def can_replace(function: Any) -> bool:
    with _lock:
        return _body_of(function) is not None


def replace_body(function: Any, action: Any, substitute: Substitute) -> None:
    """For the call that has this `ActionID`, if `can_replace`."""
    with _lock:
        if body := _body_of(function):
            body.substitutes[action] = substitute
            body.cell.cell_contents = body.stand_in


def _body_of(function: Any) -> _Body | None:
    if function not in _bodies:
        for each in gc.get_objects():
            if type(each) is types.FunctionType and each.__code__.co_filename.endswith("/flyte/_trace.py"):
                cell = dict(zip(each.__code__.co_freevars, each.__closure__ or (), strict=True)).get("func")
                if cell is not None and cell.cell_contents is function:
                    _bodies[function] = _Body(function, cell)
                    break
    return _bodies.get(function)
