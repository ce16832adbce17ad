"""Writes the record of what a task's process used. `resources/dependencies.py` describes its fields."""

from __future__ import annotations

import asyncio
import contextlib
import contextvars
import functools
import json
import os
import platform
import sys
import threading
from collections.abc import Callable
from importlib import import_module
from pathlib import Path
from typing import Any

from ..needs import replace, replace_coroutine, unmet
from .distributions import UNKNOWN
from .imports import IMPORTS, TASK
from .queues import lost_limit
from .reads import NEEDS as READ_NEEDS
from .reads import UNATTRIBUTED, reads_of
from .reads import current as current_reads
from .reads import install as install_reads
from .termination import RECORD_TRACE, RUN_TASK
from .unobserved import hide_searches, unobserved
from .working_copy import guarding

FEATURE = "record of dependencies"
FILE = "dependencies.json"
_RUN = "async flyte._internal.runtime.taskrunner:convert_and_run(task,output_path)"
_CORE = "async flyte._internal.controllers.remote._core:Controller"
_STEPS = (RECORD_TRACE, f"{_CORE}.submit_and_wait_for_action(action)")
_START_CONDITION = f"{_CORE}.start_action(action)"
NEEDS = (_RUN, RUN_TASK, *_STEPS, *READ_NEEDS)
_PYTHON = platform.python_version()
_PLAIN_TYPES = ("python", "actor")
"""A task of another type, such as Spark's or Ray's, runs code in processes that nobody observes."""

launch_options: contextvars.ContextVar[dict[str, Any]] = contextvars.ContextVar("wingbeat_launch_options")
"""What the server has told the replay hooks, if anything."""
_current: contextvars.ContextVar[Record | None] = contextvars.ContextVar("wingbeat_record", default=None)


class Record:
    """The record of one action. The stored file covers all that `save` has seen in any launch, or else is empty."""

    def __init__(self, task: Any, output_path: str, *, is_first: bool) -> None:
        self.reads = reads_of(task.name)
        self._uri = f"{output_path.rstrip('/').rpartition('/')[0]}/{FILE}".removeprefix("file://")
        self._is_local = "://" not in self._uri
        self._runs_elsewhere = task.task_type not in _PLAIN_TYPES
        self._in_worker = getattr(task, "reusable", None) is not None
        self._earlier: bytes | None = b"{}" if is_first else None
        """What earlier launches have left; None until it is read."""
        self._saved: object = None
        self._lock = threading.Lock()
        self._writing = asyncio.Lock()

    async def save(self) -> None:
        """Store it if it has changed. Raises no Exception."""
        try:
            if self._is_local:
                self._save_file()
            elif self._facts() != self._saved:
                # Calls come from several event loops, and an older content must not overtake a newer one.
                loop = import_module("flyte.syncify").syncify._bg_loop.loop
                saving = contextvars.Context().run(asyncio.run_coroutine_threadsafe, self._save_object(), loop)
                await asyncio.shield(asyncio.wrap_future(saving))
        except Exception as error:
            if self._saved != "failed":
                print(f"wingbeat: this task's result cannot be reused: {self._uri}: {error}", file=sys.stderr)
            self._saved = "failed"
            await self._discard()

    @unobserved()
    def _facts(self) -> dict[str, Any]:
        everything = self._runs_elsewhere or IMPORTS.has_started_process()
        return {
            **IMPORTS.imported(everything=everything)._asdict(),
            "python": _PYTHON,
            "reads": self.reads.all | UNATTRIBUTED.all,
            "trace_reads": self.reads.in_traces | UNATTRIBUTED.in_traces,
            "in_worker": self._in_worker,
        }

    def _save_file(self) -> None:
        with self._lock:
            if (facts := self._facts()) == self._saved:
                return
            path = Path(self._uri)
            if self._earlier is None:
                self._earlier = path.read_bytes() if path.exists() else b"{}"
            data = _encode(facts, json.loads(self._earlier))
            try:
                path.write_bytes(data)  # An interrupted write leaves no valid record, which is safe.
            except FileNotFoundError:
                path.parent.mkdir(parents=True, exist_ok=True)
                path.write_bytes(data)
            self._saved = facts

    async def _save_object(self) -> None:
        storage = import_module("flyte.storage")
        async with self._writing:
            if (facts := self._facts()) == self._saved:
                return
            if self._earlier is None:
                exists = await storage.exists(self._uri)
                self._earlier = b"".join([each async for each in storage.get_stream(self._uri)]) if exists else b"{}"
            await storage.put_stream(_encode(facts, json.loads(self._earlier)), to_path=self._uri)
            self._saved = facts

    async def _discard(self) -> None:
        """An empty file is no record, and keeps later launches from writing an incomplete one."""
        with contextlib.suppress(Exception):
            if not self._is_local:
                await import_module("flyte.storage").put_stream(b"", to_path=self._uri)
                return
            if not os.access(self._uri, os.W_OK):
                Path(self._uri).unlink(missing_ok=True)
            Path(self._uri).write_bytes(b"")


def _encode(facts: dict[str, Any], earlier: dict[str, Any]) -> bytes:
    merged: dict[str, Any] = {}
    for name, value in facts.items():
        if isinstance(value, dict):
            old = dict(earlier.get(name, ()))
            both = old | {key: each if old.get(key, each) == each else UNKNOWN for key, each in value.items()}
            merged[name] = sorted(both.items())
        elif isinstance(value, set):
            merged[name] = sorted(value.union(earlier.get(name, ())))
        else:
            merged[name] = value if earlier.get(name, value) == value else UNKNOWN
    return json.dumps({name: value for name, value in merged.items() if value}, separators=(",", ":")).encode()


def _recording(original: Callable[..., Any]) -> Callable[..., Any]:
    async def convert_and_run(*args: Any, **kwargs: Any) -> Any:
        options = launch_options.get({})
        # Without events, the control plane is Flyte's, which has no use for the record.
        if not (options.get("events", "KUBERNETES_SERVICE_HOST" not in os.environ) and kwargs.get("output_path")):
            return await original(*args, **kwargs)
        task = kwargs["task"]
        IMPORTS.start()
        IMPORTS.add(TASK, getattr(task, "func", type(task)).__module__)
        record = Record(task, kwargs["output_path"], is_first=options.get("generation") == 0)
        _current.set(record)  # The SDK gives each action a context of its own.
        current_reads.set(record.reads)
        try:
            return await original(*args, **kwargs)
        finally:
            await record.save()

    return functools.update_wrapper(convert_and_run, original)


def _saving_first(original: Callable[..., Any]) -> Callable[..., Any]:
    async def step(*args: Any, **kwargs: Any) -> Any:
        if record := _current.get():
            await record.save()
        return await original(*args, **kwargs)

    return functools.update_wrapper(step, original)


async def _only_in_own_queue(
    original: Callable[..., Any], tctx: Any, controller: Any, task: Any, *args: Any, **kwargs: Any
) -> Any:
    if error := lost_limit(task, launch_options.get({})):
        return {}, error
    return await original(tctx, controller, task, *args, **kwargs)


def install() -> None:
    """After the replay hooks, so that the record is stored before their journal."""
    if unmet((RUN_TASK,)):  # The guard against termination refuses every task then.
        return
    import_module("flyte._bin.runtime")  # Its parser reads the run's variables, and must count as the SDK's library.
    hide_searches()  # In a fresh interpreter. A fork of the zygote does it when it starts.
    IMPORTS.install()
    replace(RUN_TASK, guarding)
    replace_coroutine(RUN_TASK, _only_in_own_queue)
    if unmet(NEEDS):
        return
    install_reads()
    replace(_RUN, _recording)
    for need in _STEPS:
        replace(need, _saving_first)
    if not unmet((_START_CONDITION,)):  # Older SDKs have no conditions.
        replace(_START_CONDITION, _saving_first)
