"""Records what a trace returned or raised, and gives exactly that to a replay.

The SDK's own record loses the order of dicts, the type of errors and more, and it runs some traces again.
"""

from __future__ import annotations

import asyncio
import base64
import contextlib
import dataclasses
import functools
import inspect
import io
import tempfile
import time
from collections.abc import Callable
from importlib import import_module
from typing import Any

from .bodies import can_replace, replace_body
from .generators import Stream, is_generator
from .history import Entry
from .launch import Call, Launch
from .local_files import WorkingFolder, left_by
from .pickles import Unpickler, dump, dumps

INLINE = 2**15
"""Bytes of a pickle that fit into the journal. A larger one is a file beside it."""
SEARCHED = 2**24
"""Bytes of a pickle that can be searched for secrets."""
LARGEST = 2**28
"""Bytes of a pickle. A larger result is not worth a second copy in every run."""
FILES_ADVICE = "Return the files from the trace as a flyte.io.File or Dir, and download them outside it"


@dataclasses.dataclass
class Outcome:
    value: Any = None
    """Of a generator: its items."""
    error: Exception | None = None
    complete: bool = True
    """False for a generator that the task had left early."""


class _Spool(tempfile.SpooledTemporaryFile[bytes]):
    """A file that never grows beyond `LARGEST`."""

    def write(self, data: Any) -> int:
        if self.tell() + memoryview(data).nbytes > LARGEST:
            raise ValueError(f"it is larger than {LARGEST >> 20} MiB")
        return super().write(data)


class Traces:
    """The traces of one launch. A trace's outcome is in the journal before the task receives it."""

    def __init__(self, launch: Launch) -> None:
        self._launch = launch
        self.running: dict[str, Call] = {}
        self.skipped: set[str] = set()
        """Those that the SDK is about to record, although their bodies have not run."""
        self._streams: dict[str, Stream] = {}
        self._folder: WorkingFolder | None = None

    async def recorded(self, call: Call, has_outputs: bool) -> Outcome | None:
        """None leaves it to the SDK to use its own record, or to run the trace."""
        launch, note = self._launch, self._note(call)
        if not note.get("pickle") or launch.is_retried(note):
            return None
        # After a restore at another path, only the SDK's record has the new paths.
        if note["raw_data"] != launch.raw_data and has_outputs and note.get("returned"):
            return None
        try:
            if not note.get("file"):
                outcome = Outcome(*_load(base64.b64decode(note["pickle"])))
            else:
                with tempfile.TemporaryFile() as file:
                    await launch.journal.get(note["pickle"], file)
                    file.seek(0)
                    outcome = Outcome(*Unpickler(file).load())
            if note.get("items"):
                outcome.value, outcome.complete = list(map(_load, outcome.value)), not note.get("partial")
        except Exception:  # Unpickling runs the code of its classes.
            return None
        return outcome

    async def begin(self, call: Call, function: Any, info: Any, found: bool) -> bool:
        """`info` and `found` are from the SDK's lookup. Returns whether it is to use `info` as a recorded trace."""
        launch, outcome = self._launch, call.outcome
        info.action = dataclasses.replace(info.action, name=call.name)
        info.inputs_path = f"{launch.context.run_base_dir}/{call.name}/inputs.pb"
        if outcome is None and found and (info.output is not None or info.error):
            outcome = Outcome(info.output, info.error)
            if type(info.output) is dict and set(keys := self._note(call).get("keys", ())) == set(info.output):
                outcome.value = {key: info.output[key] for key in keys}
        needs_body = is_generator(function) or (outcome is not None and outcome.value is None and not outcome.error)
        replaces = needs_body and can_replace(function)
        if outcome is None or needs_body != replaces:
            outcome = None
            self._run(call)
        else:
            self._check_files(call)
        if replaces and is_generator(function):
            info.output = info.error = None
            self._stream(call, function, info, outcome)
        if outcome is None or is_generator(function):
            return False
        info.output, info.error = outcome.value, outcome.error
        if self._lacks_record(call):
            info.start_time = info.end_time = self._note(call)["at"]
            with contextlib.suppress(Exception):
                await launch.controller.record_trace(info)
        await launch.finish(call)
        if replaces:
            self.skipped.add(call.name)
            waits = inspect.iscoroutinefunction(function)
            replace_body(function, info.action, lambda _: asyncio.sleep(0) if waits else None)
        return True

    async def end(self, call: Call, info: Any, record: Callable[[], Any]) -> None:
        """`record` is the SDK's own recording."""
        launch, stream = self._launch, self._streams.pop(call.name, None)
        try:
            if stream is None or stream.ran:
                await self._keep(call, info, info.error, stream)
            if stream is None or stream.ran or self._lacks_record(call):
                await record()
        except Exception as error:  # such as for a result of the wrong type
            await self._keep(call, info, error, stream)
            await launch.finish(call)
            raise
        if launch.is_retried(note := self._note(call)) and not (info.error or note.get("partial")):
            self._warn_if_handled(call, f"had failed in attempt {note['attempt']}, and has succeeded")
        await launch.finish(call)

    def _note(self, call: Call) -> Entry:
        return self._launch.history.notes.get(call.name, {}) if call.earlier else {}

    def _lacks_record(self, call: Call) -> bool:
        """Whether the earlier launch ended before the server had it."""
        return call.outcome is not None and self._launch.listed and call.name not in self._launch.history.children

    def _warn_if_handled(self, call: Call, what: str) -> None:
        if call.earlier and self._launch.went_on_after(call.earlier):
            self._launch.differences.warn(f"{call.earlier.title} {what}")

    def _run(self, call: Call) -> None:
        launch, earlier, note = self._launch, call.earlier, self._note(call)
        if earlier is not None and (note or earlier.rank is not None):
            launch.redo(call)
            if not launch.is_retried(note):
                launch.differences.warn(f"{earlier.title} runs again, because its result could not be recorded")
            elif note.get("partial"):
                self._warn_if_handled(call, "runs again, because the task had left it before its end")
        if self._folder is None:
            self._folder = WorkingFolder(launch.cwd)
        elif not self.running:
            self._folder.changes()  # These are the task's own, which a replay makes again.
        self.running[call.name] = call

    def _stream(self, call: Call, function: Any, info: Any, outcome: Outcome | None) -> None:
        launch, outcome = self._launch, outcome or Outcome(complete=False)
        stream = self._streams[call.name] = Stream(list(outcome.value or ()), outcome.error, complete=outcome.complete)
        stream.on_leave = leave = functools.partial(self._leave, call, stream)
        if not inspect.isasyncgenfunction(function):  # The garbage collector can close it while a lock is held.
            stream.on_leave = functools.partial(asyncio.get_running_loop().call_soon_threadsafe, leave)
        stream.on_overrun = lambda: launch.differences.mismatch(f"it takes more items from {call.record.label}")
        self.running[call.name] = call
        iterate = functools.partial(stream.iterate_async, hold=lambda: launch.sequencer.hold(call.branch))
        replace_body(function, info.action, iterate if inspect.isasyncgenfunction(function) else stream.iterate)

    def _leave(self, call: Call, stream: Stream) -> None:
        """The SDK records nothing of such a generator. This cannot wait, so the items go into the journal itself."""
        launch = self._launch
        if stream.ran:
            data = dumps((stream.items, None))
            note: Entry = {"at": time.time(), "failed": True, "items": True, "partial": True}
            if stream.items is None or len(data) > SEARCHED or launch.differences.has_secret(data):
                launch.unrepeatable = f"the items of {call.record.label} cannot be recorded, so it would run again"
            else:
                note["pickle"] = base64.b64encode(data).decode()
            launch.journal.append("note", name=call.name, **note)
            launch.journal.commit_soon(0)
        self._streams.pop(call.name, None)
        self.running.pop(call.name, None)
        launch.cancel(call)

    def _check_files(self, call: Call) -> None:
        launch, note = self._launch, self._note(call)
        self._prevent_suspension(call, note)
        if call.earlier and (gone := [path for path in note.get("files", ()) if not (launch.cwd / path).exists()]):
            what = f"{call.earlier.title} had written local files, such as {gone[0]}, which are gone"
            launch.differences.mismatch(what, FILES_ADVICE)
        elif call.earlier and note.get("changed"):
            launch.differences.warn(f"{call.earlier.title} had changed the local file {note['changed'][0]}")

    def _prevent_suspension(self, call: Call, note: Entry) -> None:
        if files := note.get("files") or note.get("changed"):
            self._launch.unrepeatable = f"{call.record.label} has written local files, such as {files[0]}"

    async def _keep(self, call: Call, info: Any, error: Exception | None, stream: Stream | None) -> None:
        launch, value = self._launch, None if error else info.output
        permanent = isinstance(error, import_module("flyte.errors").NonRecoverableError)
        note: Entry = {"at": time.time(), "failed": error is not None and not permanent, "returned": error is None}
        new, changed = self._folder.changes() if self._folder else ([], [])
        left = left_by(value, new, info.start_time, launch.raw_data, launch.cwd)
        for key, paths in ("files", left), ("changed", changed):
            if paths:
                note[key] = [launch.differences.mask(path) for path in paths[:3]]
        self._prevent_suspension(call, note)
        try:
            if stream is not None and stream.items is None:
                raise ValueError("an item cannot be pickled")
            note |= await self._store(call.name, (stream.items if stream else value, error))
            note["items"] = stream is not None
        except Exception as problem:
            if type(value) is dict and not launch.differences.has_secret(repr(list(value)).encode()):
                note["keys"] = list(map(str, value))  # The SDK's record has them in another order.
            if value is None or not info.interface.has_outputs():
                label, why = call.record.label, launch.differences.mask(str(problem))[:100]
                launch.unrepeatable = f"the outcome of {label} cannot be recorded ({why}), so it would run again"
        launch.journal.append("note", name=call.name, **note)
        await launch.journal.commit()

    async def _store(self, name: str, outcome: tuple[Any, Exception | None]) -> Entry:
        launch = self._launch
        with _Spool(INLINE) as file:
            dump(outcome, file)
            file.seek(0)
            if launch.differences.has_secret(data := file.read(SEARCHED)):
                raise ValueError("it contains a secret")
            if len(data) <= INLINE:
                return {"pickle": base64.b64encode(data).decode()}
            file.seek(0)
            return {"pickle": await launch.journal.put(name, file), "file": True}


def _load(data: bytes) -> Any:
    return Unpickler(io.BytesIO(data)).load()
