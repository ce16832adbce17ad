"""Records what a trace returned or raised, and gives exactly that to a replay.

The SDK's own record loses the order of dicts, the type of errors and more, and it runs some traces again.
"""

from __future__ import annotations

import asyncio
import base64
import contextlib
import copy
import dataclasses
import functools
import inspect
import io
import sys
import tempfile
import time
from collections.abc import Callable
from importlib import import_module
from typing import Any

from .bodies import can_replace, replace_body
from .branches import Task, current_launch
from .generators import Stream, is_generator
from .history import Entry
from .journal import Journal
from .launch import Call, Launch
from .legacy_fills import UNDECIDED_ADVICE, LegacyFills
from .local_files import LocalFiles, left_by, locate, stored_names, watch_opens
from .mutations import SeededGenerators, Snapshot
from .pickles import Unpickler, dump, dumps
from .reuse import Offer, mutation_in

INLINE = 2**15
"""Bytes of a pickle that fit into the journal. A larger one is a file beside it."""
SEARCHED = 2**24
"""Bytes of a pickle that can be searched for secrets."""
LARGEST = 2**28
"""Bytes of a pickle. A larger result is not worth a second copy in every run."""
FILES_ADVICE = "Return the files from the trace as a flyte.io.File or Dir, and download them outside it"
GENERATOR_ADVICE = "Give the trace a generator of its own, such as random.Random(seed)"
RECORD_ADVICE = "Return a value that can be pickled and has no secret, or annotate the return type"
MUTATION_ADVICE = "Return the new value from the trace, and assign it outside"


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
        self._snapshots: dict[str, Snapshot] = {}
        self._generators = SeededGenerators()
        self._legacy_fills = LegacyFills(launch)
        self._inner: dict[str, set[str]] = {}
        """For each running trace, the traces that were called inside one meanwhile."""
        self._files: LocalFiles | None = None

    async def recorded(self, call: Call, has_outputs: bool) -> Outcome | None:
        """None leaves it to the SDK to use its own record, or to run the trace."""
        launch, note = self._launch, self._note(call)
        if not note and launch.options.recovering and (offer := await launch.reuse.offer(call)):
            return await self._reuse(call, offer)
        call.reused = bool(note.get("reused"))
        if not note.get("pickle") or launch.is_retried(note):
            return None
        if not (self._has_moved(note) and has_outputs):
            return await _outcome_in(note, launch.journal)
        # Only the SDK's record has the new paths. A backup lacks those of the traces that ended while it was written.
        if not self._is_unlisted(call) or (outcome := await _outcome_in(note, launch.journal)) is None:
            return None
        old_root = _without_common_end(note["raw_data"], launch.raw_data)
        return None if old_root.encode() in dumps(outcome.value) else outcome

    def _has_moved(self, note: Entry) -> bool:
        """Whether the trace had returned before the storage was restored at another path."""
        return bool(note.get("returned")) and note.get("raw_data", self._launch.raw_data) != self._launch.raw_data

    async def _reuse(self, call: Call, offer: Offer) -> Outcome | None:
        """Copies the outcome into this journal, from which a replay and the next recovery read it."""
        launch, earlier, outcome = self._launch, offer.earlier, None
        note: Entry = dict(earlier.note) if earlier else {"returned": True}
        # After a restore at another path, only the SDK's record has the new paths.
        has_moved = not note.get("raw_data", "").startswith(launch.raw_data.rsplit("/", 2)[0])
        if earlier is not None and note.get("pickle") and not (has_moved and call.typed):
            outcome = await _outcome_in(note, earlier.journal)
        for key in ("name", "attempt", "raw_data", "pickle", "file"):
            note.pop(key, None)
        problem = "its result was not recorded"
        if outcome is not None:
            try:
                value = list(map(dumps, outcome.value)) if note.get("items") else outcome.value
                note |= await self._store(call.name, (value, None))
                problem = "its files cannot be checked" if not call.typed and b"flyte.io" in dumps(value) else ""
            except Exception:
                outcome = None
        if problem and not call.typed:
            await launch.reuse.decline(call, f"it has no return annotation, and {problem}")
            return None
        if not await launch.reuse.accept(call, offer):
            return None
        call.reused = True
        launch.journal.append("note", name=call.name, **(note | {"at": time.time(), "reused": True}))
        await launch.journal.commit()
        if outcome is None:
            launch.history.notes[call.name] = {"keys": note.get("keys", ()), "reused": True}
        return outcome

    def may_call(self, function: Any) -> bool:
        """Whether the code of a running trace mentions that function. For any thread."""
        snapshots = (self._snapshots.get(name) for name in list(self.running))
        return any(snapshot.reaches(function) for snapshot in snapshots if snapshot)

    def called_inside(self, name: str) -> None:
        for names in list(self._inner.values()):
            names.add(name)

    async def begin(self, call: Call, function: Any, info: Any, found: bool) -> bool:
        """`info` and `found` are from the SDK's lookup. Returns whether it is to use `info` as a recorded trace."""
        launch, outcome = self._launch, call.outcome
        info.action = dataclasses.replace(info.action, name=call.name)
        info.inputs_path = f"{launch.context.run_base_dir}/{call.name}/inputs.pb"
        if outcome is None and found and (info.output is not None or info.error or call.reused):
            outcome = Outcome(info.output, info.error)
            if type(info.output) is dict and set(keys := self._note(call).get("keys", ())) == set(info.output):
                outcome.value = {key: info.output[key] for key in keys}  # Release 0.5 kept the order in the note.
        needs_body = is_generator(function) or (outcome is not None and outcome.value is None and not outcome.error)
        replaces = needs_body and can_replace(function)
        if outcome is None or needs_body != replaces:
            outcome = None
            self._run(call, function)
        elif not call.reused:
            self._check_effects(call, function)
        if is_generator(function) and not call.reused:  # It has no record while it yields.
            launch.order.runs(call, is_visible=True)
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
        if stream is None or stream.ran:  # A failure of the journal must not become the trace's outcome.
            await self._keep(call, info, info.error, stream)
        try:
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
        return self._launch.history.notes.get(call.name, {}) if call.earlier or call.reused else {}

    def _is_unlisted(self, call: Call) -> bool:
        return self._launch.listed and call.name not in self._launch.history.children

    def _lacks_record(self, call: Call) -> bool:
        """Whether the earlier launch ended before the server had it."""
        return call.outcome is not None and self._is_unlisted(call) and not call.reused

    def _warn_if_handled(self, call: Call, what: str) -> None:
        if call.earlier and self._launch.went_on_after(call.earlier):
            self._launch.differences.warn(f"{call.earlier.title} {what}")

    def _run(self, call: Call, function: Any) -> None:
        launch, earlier, note = self._launch, call.earlier, self._note(call)
        if earlier is not None and (note or earlier.rank is not None):
            is_newer_than_backup = self._has_moved(note) and self._is_unlisted(call)
            if not launch.is_retried(note) and not is_newer_than_backup:
                what = f"{earlier.title} would run again, because its result could not be recorded"
                launch.differences.mismatch(what, RECORD_ADVICE)
                launch.check_failed()
            elif note.get("partial"):
                self._warn_if_handled(call, "runs again, because the task had left it before its end")
            launch.redo(call)
        launch.order.runs(call)
        launch.reuse.outdate_questions()
        with launch.sequencer.lock:
            storage = launch.raw_data.removeprefix("file://")
            self._files = self._files or LocalFiles(launch.folders, storage, self._writer)
        if not self._is_alone(call):
            watch_opens()
        self._files.begin(call.name, call.arguments)
        self._snapshots[call.name] = Snapshot(function, *call.arguments)
        self._inner[call.name] = set()
        self.running[call.name] = call

    def _is_alone(self, call: Call) -> bool:
        """Whether no other code of the task or its worker is known to run beside the trace."""
        if self._launch.options.shared or call.branch.path:
            return False
        return not any(isinstance(each, Task) for each in asyncio.all_tasks(call.branch.loop))

    def _stream(self, call: Call, function: Any, info: Any, outcome: Outcome | None) -> None:
        launch, outcome = self._launch, outcome or Outcome(complete=False)
        stream = self._streams[call.name] = Stream(list(outcome.value or ()), outcome.error, complete=outcome.complete)
        stream.on_leave = leave = functools.partial(self._leave, call, stream)
        if not inspect.isasyncgenfunction(function):  # The garbage collector can close it while a lock is held.
            stream.on_leave = functools.partial(asyncio.get_running_loop().call_soon_threadsafe, leave)
        stream.on_overrun = functools.partial(self._overrun, call)
        self.running[call.name] = call
        iterate = functools.partial(stream.iterate_async, hold=lambda: launch.sequencer.hold(call.branch))
        replace_body(function, info.action, iterate if inspect.isasyncgenfunction(function) else stream.iterate)

    def _leave(self, call: Call, stream: Stream) -> None:
        """The SDK records nothing of such a generator. This cannot wait, so the items go into the journal itself."""
        launch = self._launch
        if stream.ran:
            data = dumps((stream.items, None))
            note: Entry = {"at": time.time(), "failed": True, "items": True, "partial": True}
            note |= self._effects(call, None, time.time())
            if stream.items is None or len(data) > SEARCHED or launch.differences.has_secret(data):
                launch.unrepeatable = f"the items of {call.record.label} cannot be recorded, so it would run again"
            else:
                note["pickle"] = base64.b64encode(data).decode()
            launch.journal.append("note", name=call.name, **note)
            launch.journal.commit_soon(0)
        self._streams.pop(call.name, None)
        self.running.pop(call.name, None)
        launch.cancel(call)

    def _overrun(self, call: Call) -> None:
        self._launch.differences.mismatch(f"it takes more items from {call.record.label}")
        self._launch.check_failed()

    def _check_effects(self, call: Call, function: Any) -> None:
        """For a trace that is skipped. Running it instead is not safe: it may also have charged a card."""
        launch, note = self._launch, self._note(call)
        is_legacy = call.name in launch.history.legacy_notes
        if is_legacy and mutation_in(note) and self._legacy_fills.explain(call, function, note):
            note = note | {"argument": "", "variable": ""}
        self._prevent_suspension(call, note)
        if call.earlier is None:
            return
        if gone := [path for path in note.get("files", ()) if not locate(path, launch.folders).exists()]:
            what, advice = f"written local files, such as {gone[0]}, which are gone", FILES_ADVICE
        elif note.get("changed"):
            what, advice = f"changed the local file {note['changed'][0]}", FILES_ADVICE
        elif mutation := mutation_in(note):
            what, advice = f"changed {mutation}", UNDECIDED_ADVICE if is_legacy else MUTATION_ADVICE
        elif generator := self._generators.change(note.get("generators", {})):
            what, advice = f"changed {generator}", GENERATOR_ADVICE
        else:
            return
        launch.differences.wrong_result(f"{call.earlier.title} had {what}, and is skipped", advice)
        launch.check_failed()

    def _prevent_suspension(self, call: Call, note: Entry) -> None:
        if files := note.get("files") or note.get("changed"):
            self._launch.unrepeatable = f"{call.record.label} has written local files, such as {files[0]}"
        elif mutation := mutation_in(note):
            self._launch.unrepeatable = f"{call.record.label} has changed {mutation}"

    def _effects(self, call: Call, value: Any, started: float) -> Entry:
        """What a trace that has just ended did besides returning `value`, for its note."""
        launch, snapshot = self._launch, self._snapshots.pop(call.name, None)
        if snapshot is None or self._files is None:
            return {}
        new, changed = self._files.end(call.name, stored_names(value, launch.raw_data))
        left = left_by(value, new, started, launch.raw_data, launch.folders)
        changes = snapshot.changes()
        launch.history.filled.update(changes.filled)
        effects: Entry = {
            "inspected": True,
            "files": [launch.differences.mask(path) for path in left[:3]],
            "changed": [launch.differences.mask(path) for path in changed[:3]],
            **changes._asdict(),
            "generators": snapshot.changed_generators(),
            "inner": sorted(self._inner.pop(call.name)),
        }
        self._prevent_suspension(call, effects)
        return {key: each for key, each in effects.items() if each}

    def _writer(self) -> str | None:
        """The caller's trace, for `LocalFiles`."""
        context = sys.modules["flyte._context"].internal_ctx().data
        if context.task_context is None:
            return None
        if not context.in_trace or current_launch() not in (None, self._launch):
            return ""
        name: str = context.task_context.action.name
        return name if name in self.running else None  # A trace inside another has a name of its own.

    async def _keep(self, call: Call, info: Any, error: Exception | None, stream: Stream | None) -> None:
        launch, value = self._launch, None if error else info.output
        permanent = isinstance(error, import_module("flyte.errors").NonRecoverableError)
        note: Entry = {"at": time.time(), "failed": error is not None and not permanent, "returned": error is None}
        note |= self._effects(call, value, info.start_time)
        try:
            if stream is not None and stream.items is None:
                raise ValueError("an item cannot be pickled")
            note |= await self._store(call.name, (stream.items if stream else value, error))
            note["items"] = stream is not None
        except Exception as problem:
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


async def _outcome_in(note: Entry, journal: Journal) -> Outcome | None:
    try:
        if not note.get("file"):
            outcome = Outcome(*_load(base64.b64decode(note["pickle"])))
        else:
            with tempfile.TemporaryFile() as file:
                await journal.get(note["pickle"], file)
                file.seek(0)
                outcome = Outcome(*Unpickler(file).load())
        if note.get("items"):
            outcome.value, outcome.complete = list(map(_load, outcome.value)), not note.get("partial")
    except Exception:  # Unpickling runs the code of its classes.
        return None
    return outcome


def with_error(info: Any) -> Any:
    """The SDK records a trace without outputs as a success, even if it has raised an error."""
    if not info.error or info.interface.has_outputs():
        return info
    interface = copy.copy(info.interface)
    object.__setattr__(interface, "has_outputs", lambda: True)
    return dataclasses.replace(info, interface=interface)


def _load(data: bytes) -> Any:
    return Unpickler(io.BytesIO(data)).load()


def _without_common_end(path: str, other: str) -> str:
    parts, others = path.split("/"), other.split("/")
    while parts and others and parts[-1] == others.pop():
        parts.pop()
    return "/".join(parts)
