"""Observes which parts of its run a task's own code reads, through the SDK's context or its environment variables."""

from __future__ import annotations

import contextvars
import functools
import itertools
import os
import sys
import traceback
from collections.abc import Callable
from importlib import import_module
from types import FrameType
from typing import Any

from .distributions import SDK
from .imports import IMPORTS
from .unobserved import WINGBEAT_FOLDER

_FIELDS: dict[str, dict[str, tuple[str, ...]]] = {
    "TaskContext": {
        "context": ("custom_context",),
        "version": ("version", "code_bundle", "compiled_image_cache"),
        "run": ("input_path", "output_path", "run_base_dir", "run_start_time"),
    },
    "ActionID": {"project": ("project",), "domain": ("domain",), "run": ("name", "run_name")},
    "RawDataPath": {"run": ("path",)},
}
"""By class of `flyte.models` and by value of `resources.dependencies.Read`."""
_VARIABLES = {
    **dict.fromkeys(("ACTION_NAME", "RUN_NAME", "FLYTE_INTERNAL_EXECUTION_ID", "_U_RUN_BASE"), "run"),
    **{
        f"FLYTE_INTERNAL_{prefix}{part.upper()}": part
        for prefix in ("", "TASK_", "EXECUTION_")
        for part in ("project", "domain", "version")
    },
}
_LISTED = {name: name.encode().decode() for name in _VARIABLES}
"""The objects that iterating over the environment yields for these names. No other code has them."""
_FOR_THE_CALLER = frozenset(
    {"__repr__", "__rich_repr__", "__str__", "__hash__", "unique_id_str"}
    | {"get_custom_context", "current_project", "current_domain"}
)
"""The SDK's functions that hand what they read to their caller."""
_OF_THE_PROCESS = ("project", "domain", "version")
"""They are equal for all tasks of a worker, so those can share them in a memo."""
_VARIABLE_DEPTH = 6
"""The most frames between the code that names a variable and its lookup."""
NEEDS = (
    *(f"attribute flyte.models:{kind}.{name}" for kind, x in _FIELDS.items() for names in x.values() for name in names),
    "def flyte._context:internal_ctx",
    "def flyte._context:Context.is_in_trace",
)


class Reads:
    """What the actions of one task have read in this process, and what of that inside a trace."""

    def __init__(self) -> None:
        self.all: set[str] = set()
        self.in_traces: set[str] = set()


UNATTRIBUTED = Reads()
"""Made while a module is imported, or in a thread without the task's context. They count for every action."""
current: contextvars.ContextVar[Reads] = contextvars.ContextVar("wingbeat_reads", default=UNATTRIBUTED)


@functools.cache
def reads_of(task: str) -> Reads:
    """In a reusable worker, an action may get from a memo what an earlier one has read."""
    return Reads()


def _note(part: str) -> None:
    reads = current.get()
    (UNATTRIBUTED if part in _OF_THE_PROCESS else reads).all.add(part)
    if reads is UNATTRIBUTED or sys.modules["flyte._context"].internal_ctx().is_in_trace():
        reads.in_traces.add(part)


def _is_for_task(frame: FrameType | None) -> bool:
    """The standard library and the SDK's own libraries read on behalf of their caller, as in `asdict`."""
    while frame is not None:
        top = str(frame.f_globals.get("__name__")).partition(".")[0]
        if top in SDK or frame.f_code.co_filename.startswith(("<_wingbeat", WINGBEAT_FOLDER)):
            if frame.f_code.co_name not in _FOR_THE_CALLER:
                return False
        elif not (top in IMPORTS.of_sdk or IMPORTS.is_standard(top)):
            return True
        frame = frame.f_back
    return False


def _observed(name: str, part: str) -> property:
    def get(owner: Any) -> Any:
        value = owner.__dict__.get(name)
        if value is not None and _is_for_task(sys._getframe().f_back):
            _note(part)
        return value

    def set(owner: Any, value: Any) -> None:
        owner.__dict__[name] = value

    return property(get, set)


def _observed_listing(decode: Callable[[Any], Any]) -> Callable[[Any], Any]:
    def decodekey(key: Any) -> Any:
        name = decode(key)
        return _LISTED.get(name, name)

    return decodekey


def _observed_variables(encode: Callable[[Any], Any]) -> Callable[[Any], Any]:
    def encodekey(name: Any) -> Any:
        """A copy of the environment also looks up every variable. It reads one only in code that spells the name."""
        if type(name) is str and name in _VARIABLES:
            frame: FrameType | None = sys._getframe(1)
            if name is _LISTED[name]:
                frames = (each for each, _ in itertools.islice(traceback.walk_stack(frame), _VARIABLE_DEPTH))
                frame = next((each for each in frames if name in each.f_code.co_consts), None)
            if _is_for_task(frame):
                _note(_VARIABLES[name])
        return encode(name)

    return encodekey


def install() -> None:
    models = import_module("flyte.models")
    for kind, parts in _FIELDS.items():
        for part, names in parts.items():
            for name in names:
                setattr(getattr(models, kind), name, _observed(name, part))
    environ: Any = os.environ
    environ.decodekey = _observed_listing(environ.decodekey)
    environ.encodekey = _observed_variables(environ.encodekey)
