"""One launch of a task: it journals the task's calls, and matches them with those of the earlier launches."""

from __future__ import annotations

import asyncio
import contextvars
import hashlib
import sys
import time
import weakref
from collections import Counter
from collections.abc import Callable, Sequence
from typing import Any

from .branches import Branch, hide, restore
from .differences import Differences
from .history import BRANCH_PREFIX, CALL, END, QUESTION_PREFIX, VOID_PREFIX, Entry, History, Record
from .local_files import folders_of
from .matching import Inputs, Matcher
from .past import Options, Past, journal_of
from .sequencer import Sequencer, Wait
from .timers import Timers

OPTIONS_ADVICE = "Pass such values as inputs, and take clocks and random numbers from a @flyte.trace function"
_JOURNALED = ("name", "label", "target", "digest", "branch", "index", "first", "seconds", "inputs", "options", "legacy")
_WORK = ("task ", "trace ", "flyte.run ", "condition ")
"""How the labels of calls begin that produce a result. The others only wait."""


def digest_of(data: bytes) -> str:
    return hashlib.blake2s(data, digest_size=12).hexdigest()


class Call:
    """A call that the task is making. As a context manager, it withholds the result or error until its turn."""

    def __init__(self, launch: Launch, branch: Branch, record: Record) -> None:
        self.launch, self.branch, self.record = launch, branch, record
        self.own = branch.is_running()
        """The branch's asyncio task waits for it, so it follows that task's earlier calls."""
        self.earlier: Record | None = None
        """The call of an earlier launch that it repeats."""
        self.wait: Wait | None = None
        self.busy = False
        self.may_hold = True
        self.ended: float | None = None
        """The time of its end, if that is not when its result arrives."""
        self.arguments: Any = ()
        self.short_name = ""
        self.task_number = 0
        """Of a child task: see NUMBER_KEY."""
        self.typed = False
        self.outcome: Any = None
        """Of a trace: whether the SDK stores its result, and what an earlier launch has recorded."""
        self.reused = False
        """Its result is that of an earlier run."""
        self.position: dict[str, str] = {}
        """Of a trace in a recovery: see `Order`."""
        self._tokens: tuple[contextvars.Token[Any], ...] = ()

    def activate(self) -> None:
        """For the SDK's work on the call."""
        self._tokens = CALL_IN_PROGRESS.set(self), hide()

    def deactivate(self) -> None:
        restore(*self._tokens)
        self._tokens = ()

    async def __aenter__(self) -> Call:
        self.activate()
        return self

    async def __aexit__(self, kind: type[BaseException] | None, *_: object) -> None:
        self.deactivate()
        if kind is None or issubclass(kind, Exception):
            await self.launch.finish(self)
        else:
            self.launch.cancel(self)

    @property
    def name(self) -> str:
        """Empty before `Launch.identify`."""
        return self.record.name

    def set_busy(self, busy: bool) -> None:
        if busy != self.busy:
            self.busy = busy
            self.launch.sequencer.work(1 if busy else -1)


CALL_IN_PROGRESS: contextvars.ContextVar[Call | None] = contextvars.ContextVar("wingbeat_call", default=None)


class Launch:
    """Every call gets a name: that of the earlier call that it repeats, or else one that no earlier call has.

    A call is in the journal before the server learns of it. While the task replays, a new call does not start.
    """

    traces: Any
    paths: Any
    waiting: Any
    reuse: Any
    order: Any
    steps: Any
    """Its `Traces`, `Paths`, `Waiting`, `Reuse`, `Order` and `Steps`, which are built on it. The hooks add them."""

    def __init__(self, options: Options, context: Any, controller: Any, task: str, past: Past, cwd: str) -> None:
        """`context` is the SDK's `TaskContext`, and `cwd` the working folder at the task's start."""
        self.options, self.context, self.controller = options, context, controller
        self.folders = folders_of(cwd)
        self.prefix: str = context.output_path.rstrip("/")
        self.raw_data: str = context.raw_data_path.path.rstrip("/").rpartition("/")[0]
        self.journal = journal_of(options, context)
        self.differences = Differences(
            task, context.action, controller, attempt=options.attempt, events=options.events, strict=options.strict
        )
        self.attention: Callable[[], None] = lambda: None
        """Wakes the monitor."""
        self.unrepeatable = ""
        """Why a replay would not be exact."""
        self.calls = 0
        self.last_call = time.monotonic()
        self.suspicions: dict[str, tuple[str, bool]] = {}
        """For a recorded call that its branch seems to have passed: the mismatch, and whether that is certain."""
        self.listed = past.listed
        """`history.children` is complete."""
        self.tasks: weakref.WeakKeyDictionary[Any, Any] = weakref.WeakKeyDictionary()
        """What each `Task.get` has resolved to."""
        self.builds: set[str] = set()
        """Runs that build an image. A replay finds the image, and does not start them."""
        self._cancelled = ""
        """The mismatch of a task that has cancelled a call whose result it had received, should it go on."""
        self._counts: Counter[str] = Counter()
        self._task_calls: Counter[str] = Counter()
        entries = past.entries
        header = {"attempt": options.attempt, "read": len(entries), "raw_data": self.raw_data, **self.folders._asdict()}
        for entry in (own := [{"kind": "launch", "values": 1, **header}, *past.converted]):
            self.journal.append(**entry)
        self.history = history = History([*entries, *own] if options.generation else ())
        for child in past.children:
            history.add_child(child)
        self.sequencer = Sequencer(history.events, self.journal, lambda: self.attention())
        self.sequencer.on_forgone = self._note_forgone
        self.matcher = Matcher(history, self.sequencer.lock, context, self.raw_data, self.folders)
        self.timers = Timers(history, self.sequencer, self.journal, options.attempt, self.differences.warn)
        self.differences.may_differ = history.attempt != options.attempt

    def numbered(self, key: str) -> str:
        """A name for a call that the SDK does not name."""
        with self.sequencer.lock:
            self._counts[key] += 1
            return f"{key}#{self._counts[key]}"

    def count_call(self, short_name: str) -> int:
        """How many calls of such a task this launch has made, with the present one and those that it has replayed."""
        with self.sequencer.lock:
            self._task_calls[short_name] += 1
            return self._task_calls[short_name]

    def enter(self, branch: Branch, label: str, target: str = "", options: Sequence[Any] = ()) -> Call:
        """Before the call's first `await`, so that its position does not depend on how long its inputs take.
        `options` can change its result, but do not make it another call."""
        self.check_failed()
        group = sys.modules["flyte._context"].internal_ctx().data.task_context.group_data
        target = f"{target}/{group.name}" if group else target
        self.last_call = now = time.monotonic()
        index, seconds = branch.count(f"{label}/{target}"), round(now - branch.active_at, 1)
        call = Call(self, branch, Record("", label, target, branch=branch.path, index=index, seconds=seconds))
        call.record.first, branch.called = call.own and not branch.called, True
        if self.history.has_legacy_calls:
            with self.sequencer.lock:
                earlier = self.history.at(call.record)
                call.record.legacy = earlier.legacy if earlier else self.history.expects_legacy(label)
        if options:
            text = self.matcher.comparison.without_locations(repr(options), self.folders)
            call.record.options = digest_of(self.differences.mask(text).encode())
        branch.notify_end(self._branch_ended)
        call.set_busy(True)
        return call

    def is_legacy_call(self) -> bool:
        """For the value that is being converted. The SDK converts the inputs of a run before that call begins."""
        if call := CALL_IN_PROGRESS.get():
            return call.record.legacy
        with self.sequencer.lock:
            return self.history.expects_legacy("flyte.run")

    def _branch_ended(self, branch: Branch) -> None:
        self.sequencer.milestone(BRANCH_PREFIX + branch.path, round(time.monotonic() - branch.active_at, 1))

    def is_retried(self, note: Entry) -> bool:
        """Whether it is a trace that has failed in an earlier attempt, and gets another chance."""
        return bool(note.get("failed")) and note["attempt"] != self.options.attempt

    async def identify(
        self,
        call: Call,
        name: str,
        digest: str,
        inputs: Inputs | None = None,
        ended: float | None = None,
    ) -> None:
        """Name the call, and return when it may start. `name` is the SDK's, and `ended` the time of a known end."""
        record, history, sequencer = call.record, self.history, self.sequencer
        record.name, record.digest = name, digest
        earlier = call.earlier = await self.matcher.take(record, inputs) if history.untaken else None
        if earlier is None and history.untaken:
            await self._suspect(call, inputs)
        context_key = ""
        if earlier is not None and earlier.digest != digest and inputs is not None:
            context_key = await self.matcher.changed_context(earlier, inputs)
        record.name = earlier.name if earlier else self.unused(name)
        with sequencer.lock:
            self.calls += 1
            expected = sequencer.repeat(record.name)
            if earlier is not None and expected:
                self._check_order(call, earlier)
            if earlier is not None and (context_key or (earlier.digest and earlier.options != record.options)):
                self._check_options(call, earlier, context_key)
            if not name.startswith(QUESTION_PREFIX):
                call.wait = Wait(record.name, call.branch, asyncio.get_running_loop())
                sequencer.begin(call.wait, self._rank(call, ended))
            call.set_busy(False)
        # The SDK returns from asking a question even if the server is down, so the replay may go on beyond it.
        goes_on = expected and (self.has_started(call) or name.startswith(QUESTION_PREFIX))
        if call.may_hold and not goes_on:
            # If the task had cancelled the call, it is about to do so again.
            await sequencer.hold(None if history.next_of(record.branch) and not expected else call.branch)
        if self._cancelled and not self.has_started(call):
            self.differences.mismatch(self._cancelled)
        self.check_failed()
        replaces = earlier is None and history.at(record) is not None
        # A new call can overtake the replay of another branch, and is then no earlier than that one's questions.
        if record.label.startswith(_WORK) and not self.has_started(call) and (replaces or not sequencer.replaying):
            self._void_answers(call, repeated=replaces)
        if not expected:
            with sequencer.lock:
                self.timers.on_call()
                self.journal.append(CALL, **{key: value for key in _JOURNALED if (value := getattr(record, key))})
            self.journal.commit_soon(0)

    def has_started(self, call: Call) -> bool:
        """Whether the call has ended in an earlier launch, or needs no second start."""
        return call.earlier is not None and (call.earlier.rank is not None or self.is_known(call))

    def is_known(self, call: Call) -> bool:
        """Whether more than its journaled end shows that an earlier launch has started it."""
        history, name = self.history, call.name.removeprefix(QUESTION_PREFIX)
        return call.earlier is not None and (name in history.children or name in history.notes or "#" in name)

    async def finish(self, call: Call) -> None:
        """Returns when the task may have the call's result or error."""
        call.set_busy(False)
        if call.wait is not None:
            self.check_failed()
            try:
                await self.order.hold(call)
                await self.sequencer.receive(call.wait, call.ended)
            finally:
                self.cancel(call)
            self.check_failed()
        else:
            self.order.ended(call)

    def cancel(self, call: Call) -> None:
        if call.wait is not None:
            self.sequencer.cancel(call.wait)
        call.set_busy(False)
        self.order.ended(call)

    def _note_forgone(self, wait: Wait) -> None:
        """Not yet a mismatch: the task may be failing with an error of its own, which a retry should follow."""
        if not self._cancelled and (earlier := self.history.records.get(wait.name)):
            self._cancelled = f"it cancelled {earlier.title}, whose result it had received"

    def redo(self, call: Call) -> None:
        """The call runs again, although it had ended. What the task did after that may not happen again."""
        with self.sequencer.lock:
            self.sequencer.redone.add(call.name)
            self.sequencer.work(0)
        self._void_answers(call, repeated=True)

    def _void_answers(self, call: Call, *, repeated: bool) -> None:
        """`call` starts, so the answers that the task has yet to reach were given without its result. If it is
        `repeated`, so were those to questions that the task has asked again, but not yet waited for."""
        history = self.history
        with self.sequencer.lock:
            questions = [each for each in history.questions.values() if repeated or each.name in history.untaken]
            for question in questions:
                history.void(question.name)
                self.journal.append("note", name=VOID_PREFIX + question.name)
            if questions:
                self.sequencer.stop_replay()
        for question in questions:
            if question.label != call.record.label:
                self.differences.warn(f"{question.label} is asked again, because {call.record.label} ran before it")

    def unused(self, name: str) -> str:
        while name in self.history.records:
            prefix = QUESTION_PREFIX * name.startswith(QUESTION_PREFIX)
            name = f"{name}+" if "#" in name else prefix + digest_of(name.encode())
        return name

    def went_on_after(self, record: Record) -> bool:
        """Whether the earlier launch made a call after this one had ended or, without an end, had begun."""
        if record.rank is None:
            return record.number > 0 and any(each.number > record.number for each in self.history.records.values())
        return any(kind == CALL for kind, _ in list(self.history.events)[int(record.rank) :])

    def omission(self) -> str:
        """The first thing that the replay has not repeated; empty if there is none."""
        history = self.history
        for name, (text, _) in self.suspicions.items():
            if name in history.untaken:
                return text
        if names := [name for kind, name in history.events if kind == CALL and name in history.untaken]:
            return f"it did not repeat {history.records[names[0]].title}"
        ends = [name for kind, name in self.sequencer.missing if kind == END and name in history.records]
        return f"it did not wait for {history.records[ends[0]].title}" if ends else ""

    def check_complete(self) -> None:
        """When the task has returned."""
        if any(kind == CALL and name in self.history.untaken for kind, name in self.history.events):
            self.differences.mismatch(self.omission())
        if self._cancelled:
            self.differences.mismatch(self._cancelled)
        for record in self.history.untaken.values():  # Only the server knows these.
            if not record.digest and record.label.startswith("task ") and record.name in self.history.children:
                self.differences.mismatch(f"it did not repeat {record.title}")
        self.timers.finish()

    def close(self) -> None:
        """In a reusable worker, asyncio tasks can outlive the action. See also `refuse_leftover`."""
        self.journal.closed = True
        self.sequencer.stop_replay()
        self.sequencer.thaw()

    def check_failed(self) -> None:
        if self.differences.error:
            raise asyncio.CancelledError  # Unlike an exception, the task does not catch it.

    def _rank(self, call: Call, ended: float | None) -> float | None:
        if call.record.label.startswith("trace "):  # It may run again, and must not delay other results then.
            note = self.history.notes.get(call.name, {})
            if not note.get("pickle") or note.get("partial") or self.is_retried(note):
                return None
            ended = note["at"]
        rank = call.earlier.rank if call.earlier else None
        return rank if rank is not None else ended or self.history.children.get(call.name)

    async def _suspect(self, call: Call, inputs: Inputs | None) -> None:
        """For a new call. It is no mismatch if it has only overtaken the replay of another branch."""
        record, history = call.record, self.history
        earlier = history.at(record) or history.untaken.get(record.name)
        if self.differences.found or (earlier is not None and earlier.name in self.suspicions):
            return
        if earlier is not None:
            text = f"{earlier.title} now has other inputs"
            if inputs is not None and (how := await self.matcher.difference(earlier, inputs, self.differences.mask)):
                text += f": {how}"
        elif self.sequencer.replaying and (earlier := history.next_of(record.branch)):
            text = f"it made a call to {record.label} instead of {earlier.title}"
        else:
            return
        if self.sequencer.replaying:
            self.suspicions.setdefault(earlier.name, (text, call.own and not record.branch))
        elif earlier.name in history.untaken:
            self.differences.mismatch(text)

    def _check_options(self, call: Call, earlier: Record, context_key: str) -> None:
        """A trace that runs again uses the new values. Any other call would get the result for the old ones."""
        if not self.has_started(call) or self.is_retried(self.history.notes.get(earlier.name, {})):
            return
        if context_key:
            what = f"has another `{context_key}` in its custom_context"
        else:
            what = "captures other values" if earlier.label.startswith("trace ") else "has other env_vars"
        self.differences.wrong_result(f"{earlier.title} now {what}, so its earlier result does not fit", OPTIONS_ADVICE)

    def _check_order(self, call: Call, earlier: Record) -> None:
        record, passed = call.record, self.history.next_of(call.record.branch)
        if passed is not None and earlier.branch == record.branch and passed.number < earlier.number and call.own:
            self.suspicions.setdefault(passed.name, (f"it did not repeat {passed.title}", not record.branch))
        siblings = earlier.branch.partition("#")[0] == record.branch.partition("#")[0]
        if earlier.first and record.first and siblings and earlier.branch != record.branch:
            self.differences.warn(
                f"it started its calls to {record.label} in another order, so their results may be in another order. "
                "Sort a set before you iterate over it"
            )
