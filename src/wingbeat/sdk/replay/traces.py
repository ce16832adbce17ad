"""Records what a trace returned or raised, and gives exactly that to a replay.

The SDK's own record loses the order of dicts, the type of errors and more, and it runs some traces again.
"""

from __future__ import annotations

import base64
import contextlib
import copyreg
import dataclasses
import functools
import gc
import inspect
import pickle
import tempfile
import threading
import time
import types
from collections.abc import AsyncIterator, Callable, Iterator
from importlib import import_module
from typing import IO, Any

from .launch import Call, Launch
from .local_files import WorkingFolder, left_by

INLINE = 2**15
"""Bytes of a pickle that fit into the journal. A larger one is a file beside it."""
SEARCHED = 2**24
"""Bytes of a pickle that can be searched for secrets."""
FILES_ADVICE = "Return the files from the trace as a flyte.io.File or Dir, and download them outside it"


@dataclasses.dataclass
class Outcome:
    value: Any = None
    error: Exception | None = None


class Traces:
    """The traces of one launch. A trace's outcome is in the journal before the task receives it."""

    def __init__(self, launch: Launch) -> None:
        self._launch = launch
        self.running: dict[str, Call] = {}
        self._skipped: dict[str, Any] = {}
        """For each trace whose body the SDK is about to run and must not, its function."""
        self._generators: set[str] = set()
        self._folder: WorkingFolder | None = None

    async def recorded(self, call: Call, has_outputs: bool) -> Outcome | None:
        """None leaves it to the SDK to use its own record, or to run the trace."""
        launch = self._launch
        note = launch.history.notes.get(call.name, {}) if call.earlier else {}
        # A retry runs what has failed again. After a restore at another path, only the SDK's record has the new paths.
        if not note.get("pickle") or (note["failed"] and note["attempt"] != launch.options.attempt):
            return None
        if note["raw_data"] != launch.raw_data and has_outputs and not note["failed"]:
            return None
        try:
            if note["size"] <= INLINE:
                return Outcome(*pickle.loads(base64.b64decode(note["pickle"])))
            with tempfile.TemporaryFile() as file:
                await launch.journal.get(note["pickle"], file)
                file.seek(0)
                return Outcome(*pickle.load(file))
        except Exception:  # Unpickling runs the code of its classes.
            return None

    async def begin(self, call: Call, function: Any, info: Any, found: bool) -> bool:
        """`info` and `found` are from the SDK's lookup. Returns whether it is to use `info` as a recorded trace."""
        launch, outcome = self._launch, call.outcome
        info.action = dataclasses.replace(info.action, name=call.name)
        info.inputs_path = f"{launch.context.run_base_dir}/{call.name}/inputs.pb"
        if outcome is None and found and (info.output is not None or info.error):
            outcome = Outcome(info.output, info.error)
        # The SDK runs the body after a recorded None, and after the recorded items of an async generator.
        runs_anyway = outcome and not outcome.error and (outcome.value is None or inspect.isasyncgenfunction(function))
        if outcome is None or (runs_anyway and _body_of(function) is None):
            self._run(call, function)
            return False
        info.output, info.error = outcome.value, outcome.error
        if call.outcome and launch.listed and call.name not in launch.history.children:
            info.start_time = info.end_time = launch.history.notes[call.name]["at"]
            with contextlib.suppress(Exception):  # The launch ended before the server had the record.
                await launch.controller.record_trace(info)
        self._check_files(call)
        await launch.finish(call)
        if runs_anyway and (body := _body_of(function)):
            self._skipped[call.name] = function
            body.skip(info.action)
        return True

    def was_skipped(self, info: Any) -> bool:
        function = self._skipped.pop(info.action.name, None)
        if function is not None and (body := _body_of(function)):
            body.restore(info.action)
        return function is not None

    async def end(self, call: Call, info: Any, record: Callable[[], Any]) -> None:
        """`record` is the SDK's own recording."""
        launch = self._launch
        try:
            await self._keep(call, info, Outcome(info.output, info.error))
            await record()
        except Exception as error:  # such as for a result of the wrong type
            await self._keep(call, info, Outcome(error=error))
            await launch.finish(call)
            raise
        note = launch.history.notes.get(call.name, {})
        if note.get("failed") and not info.error and call.earlier and launch.went_on_after(call.earlier):
            launch.differences.warn(f"{call.earlier.title} had failed in attempt {note['attempt']}, and has succeeded")
        await launch.finish(call)

    def _run(self, call: Call, function: Any) -> None:
        launch, earlier = self._launch, call.earlier
        note = launch.history.notes.get(call.name)
        if earlier is not None and (note or earlier.rank is not None):
            launch.redo(call)
            if not (note and note["failed"] and note["attempt"] != launch.options.attempt):
                launch.differences.warn(f"{earlier.title} runs again, because its result could not be recorded")
        if is_generator(function):
            self._generators.add(call.name)
        if self._folder is None:
            self._folder = WorkingFolder(launch.cwd)
        elif not self.running:
            self._folder.new_files()  # These are the task's own, which a replay writes again.
        self.running[call.name] = call

    def _check_files(self, call: Call) -> None:
        launch = self._launch
        files = launch.history.notes.get(call.name, {}).get("files", ())
        if files:
            launch.unrepeatable = f"{call.record.label} has written local files, such as {files[0]}"
        if call.earlier and (gone := [path for path in files if not (launch.cwd / path).exists()]):
            what = f"{call.earlier.title} had written local files, such as {gone[0]}, which are gone"
            launch.differences.mismatch(what, FILES_ADVICE)

    async def _keep(self, call: Call, info: Any, outcome: Outcome) -> None:
        launch, label, typed = self._launch, call.record.label, info.interface.has_outputs()
        permanent = isinstance(outcome.error, import_module("flyte.errors").NonRecoverableError)
        note: dict[str, Any] = {"at": time.time(), "failed": outcome.error is not None and not permanent}
        new_files = self._folder.new_files() if self._folder else []
        if files := left_by(outcome.value, new_files, info.start_time, launch.raw_data, launch.cwd):
            note["files"] = [launch.differences.mask(path) for path in files]
            launch.unrepeatable = f"{label} has written local files, such as {note['files'][0]}, which would be lost"
        try:
            if outcome.error is not None and call.name in self._generators:
                raise ValueError("the items of a generator that has failed are not recorded")
            note |= await self._store(call.name, outcome)
        except Exception as error:
            if outcome.error is not None or outcome.value is None or not typed:
                why = launch.differences.mask(str(error))[:100]
                launch.unrepeatable = f"the outcome of {label} cannot be recorded ({why}), so it would run again"
        launch.journal.append("note", name=call.name, **note)
        await launch.journal.commit()

    async def _store(self, name: str, outcome: Outcome) -> dict[str, Any]:
        launch = self._launch
        with tempfile.SpooledTemporaryFile(INLINE) as file:
            _dump((outcome.value, outcome.error), file)
            size = file.tell()
            file.seek(0)
            if launch.differences.has_secret(file.read(SEARCHED)):
                raise ValueError("it contains a secret")
            file.seek(0)
            stored = base64.b64encode(file.read()).decode() if size <= INLINE else await launch.journal.put(name, file)
        return {"pickle": stored, "size": size}


def is_generator(function: Any) -> bool:
    return inspect.isasyncgenfunction(function) or inspect.isgeneratorfunction(function)


def _dump(value: Any, file: IO[bytes]) -> None:
    _pickler()(file, protocol=5).dump(value)


@functools.cache
def _pickler() -> Any:
    class Pickler(import_module("cloudpickle").Pickler):  # type: ignore[misc]
        def reducer_override(self, value: Any) -> Any:
            return _reduce_error(value) if isinstance(value, BaseException) else super().reducer_override(value)

    return Pickler


def _reduce_error(error: BaseException) -> Any:
    """With its causes, and without calling a constructor whose parameters are not the error's `args`."""
    kind, reduced = type(error), error.__reduce__()
    if inspect.isfunction(kind.__reduce__) or isinstance(reduced, str):
        return NotImplemented
    names = ["args", "__cause__", "__context__", "__suppress_context__"]
    names += [name for name in ("errno", "strerror", "filename") if getattr(error, name, None) is not None]
    state = {**(reduced[2] if len(reduced) > 2 else {}), **{name: getattr(error, name) for name in names}}
    if inspect.isfunction(kind.__init__) and not inspect.isfunction(kind.__new__):
        return copyreg.__newobj__, (kind, *error.args), state  # type: ignore[attr-defined]
    return reduced[0], reduced[1], state


class _Body:
    """The variable in which the SDK's wrapper keeps a traced function. It has a stand-in while a call is skipped."""

    def __init__(self, function: Any, cell: types.CellType) -> None:
        self._function, self._cell = function, cell
        self._skipped: set[Any] = set()
        self._lock = threading.Lock()
        self.stand_in = functools.update_wrapper(self._make_stand_in(function), function)

    def skip(self, action: Any) -> None:
        with self._lock:
            self._skipped.add(action)
            self._cell.cell_contents = self.stand_in

    def restore(self, action: Any) -> None:
        with self._lock:
            self._skipped.discard(action)
            if not self._skipped:
                self._cell.cell_contents = self._function

    def _make_stand_in(self, function: Any) -> Any:
        def runs() -> bool:
            return getattr(import_module("flyte").ctx(), "action", None) not in self._skipped

        def plain(*args: Any, **kwargs: Any) -> Any:
            return function(*args, **kwargs) if runs() else None

        async def coroutine(*args: Any, **kwargs: Any) -> Any:
            return await function(*args, **kwargs) if runs() else None

        async def generator(*args: Any, **kwargs: Any) -> AsyncIterator[Any]:
            if runs():
                async for item in function(*args, **kwargs):
                    yield item

        if inspect.isasyncgenfunction(function):
            return generator
        return coroutine if inspect.iscoroutinefunction(function) else plain


_bodies: dict[Any, _Body | None] = {}


def _body_of(function: Any) -> _Body | None:
    if function not in _bodies:
        cell = next(_cells_with(function), None)
        body = _bodies.setdefault(function, cell if cell is None else _Body(function, cell))
        if body is not None:
            _bodies[body.stand_in] = body
    return _bodies[function]


def _cells_with(function: Any) -> Iterator[types.CellType]:
    for each in gc.get_objects():
        if type(each) is types.FunctionType and each.__code__.co_filename.endswith("/flyte/_trace.py"):
            cells = dict(zip(each.__code__.co_freevars, each.__closure__ or (), strict=True))
            if "func" in cells and cells["func"].cell_contents is function:
                yield cells["func"]
