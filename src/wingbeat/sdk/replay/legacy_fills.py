"""Tells a lazy client or a memo from lost work in the journals of release 0.5, which noted either as a change.

Such a note has only the names of the first argument and the first variable that had changed. So the rule of
runtime/fills.py must hold whatever the value was, and the source must show that nothing after those names has changed.
"""

from __future__ import annotations

import collections
import functools
import gc
import inspect
import io
import itertools
import linecache
import os
import types
from typing import Any

from ..runtime.fills import CONTAINERS, UNKNOWN, changes_result, is_lazy, is_memo, is_own, may_change
from .history import CALL, Entry
from .launch import Call, Launch
from .mutations import MAX_CELLS, Place, Snapshot

UNDECIDED_ADVICE = (
    "Release 0.5 ran that trace, and its record does not show whether it only filled a lazy value or a memo. "
    "If it did, recover the run with `--reuse` and the trace's name. "
    "Otherwise return the new value from the trace, and assign it outside"
)
_UNTRACKED = frozenset(
    {"__dict__", "delattr", "exec", "globals", "setattr", "vars", "putenv", "chdir", "getcontext", "setcontext"}
    | {"setlocale", "set_default_dtype", "set_grad_enabled", "set_option", "set_printoptions"}
)
"""What changes a variable without naming it, or a setting of the process."""
_FIXED_TYPES = (types.NoneType, int, float, str, bytes, type, io.TextIOWrapper)
_FIXED_MODULES = ("_thread.", "asyncio.locks.", "datetime.", "flyte.", "logging.", "pathlib.", "re.", "uuid.")
"""Their objects are immutable, or have no state that counts."""


class LegacyFills:
    """For the traces that one launch skips."""

    def __init__(self, launch: Launch) -> None:
        self._launch = launch
        self._ends: dict[tuple[int, int, str], float] = {}
        """By the earlier launch, the holder and the path: the rank of the first trace that may have filled a value."""

    def explain(self, call: Call, function: Any, note: Entry) -> bool:
        """Whether the changes in the note were only fills. Call it where the trace would start."""
        history, snapshot = self._launch.history, Snapshot(function, *call.arguments)
        writer, start = history.legacy_notes[call.name], self._starts.get(call.name, float("inf"))
        with self._launch.sequencer.lock:
            made = {key[1:] for key, end in self._ends.items() if key[0] == writer and end < start}
        if (fills := possible_fills(snapshot, note, made)) is None:
            return False
        end = history.records[call.name].rank or float("inf")
        with self._launch.sequencer.lock:
            for place in fills:
                key = writer, id(place.holder), place.path
                self._ends[key] = min(end, self._ends.get(key, end))
            attributes = (place.variable.name for place in fills if place.holder is not None)
            self._launch.matcher.comparison.filled.update(attributes)
        return True

    @functools.cached_property
    def _starts(self) -> dict[str, int]:
        return {name: rank for rank, (kind, name) in enumerate(list(self._launch.history.events)) if kind == CALL}


def possible_fills(snapshot: Snapshot, note: Entry, made: set[tuple[int, str]]) -> list[Place] | None:
    """None if the trace may have changed anything else. `made` has the holder's identity and the path of each value
    that is empty now, but may not have been then, because an earlier trace had filled it."""
    users, fills = tuple(snapshot.users()), []
    if not _UNTRACKED.isdisjoint(snapshot.mentioned()) or any(map(_may_use_sqlite, users)):
        return None
    for kind in ("argument", "variable"):
        if not (name := note.get(kind)):
            continue
        found = []
        for place in snapshot.places_from(name, is_argument=kind == "argument"):
            if _is_fillable(place, users, was_made=(id(place.holder), place.path) in made):
                found.append(place)
            elif not _is_unchanged(place, users):
                return None
        if not any(place.path.partition(".")[0] == name for place in found):
            return None
        fills += found
    return fills


def _may_use_sqlite(code: types.CodeType) -> bool:
    """Only a connection itself tells whether its rows are in memory."""
    return any("sqlite" in line for line in linecache.getlines(code.co_filename) if "import" in line)


def _is_fillable(place: Place, users: tuple[types.CodeType, ...], *, was_made: bool) -> bool:
    variable, value = place.variable, place.value
    if type(value) is dict and is_memo(variable, [UNKNOWN]):
        return True
    if was_made or not (value is None or (type(value) in CONTAINERS and not value)):
        return False
    if variable.name.endswith("()"):
        return not changes_result(users, variable.name.removesuffix("()"), UNKNOWN)
    return is_lazy(variable, UNKNOWN, is_data=False)


def _is_unchanged(place: Place, users: tuple[types.CodeType, ...]) -> bool:
    if not place.is_leaf or _is_fixed(place.value):
        return not may_change(place.variable, users, in_place=False)
    return _is_passive(place.value) and not may_change(place.variable, users, in_place=True)


def _is_fixed(value: Any) -> bool:
    module = f"{type(value).__module__}."
    return isinstance(value, _FIXED_TYPES) or inspect.isfunction(value) or module.startswith(_FIXED_MODULES)


def _is_passive(value: Any) -> bool:
    """Whether only a write changes it. Any use may change an iterator, a generator or a library's object."""
    pending = [value]
    for each in itertools.islice(pending, MAX_CELLS):
        kind = type(each)
        if _is_fixed(each) or each is os.environ or kind.__name__ in ("ndarray", "DataFrame", "Series"):
            continue
        is_collection = kind in (*CONTAINERS, tuple, frozenset)
        if not (is_collection or is_own(kind.__module__)) or isinstance(each, collections.defaultdict):
            return False
        pending += gc.get_referents(each)[:MAX_CELLS]
    return True
