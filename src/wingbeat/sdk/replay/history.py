"""What the earlier launches of an action did, from its journal and from the server's list of its children. No I/O.

The journal is a list of JSON objects, whose kinds are a stored format:

    launch    a launch begins: its attempt, its folders, how many entries it has read, and since release 0.6 `values`
    call      the task made a call; the other fields are those of `Record`
    end       the task received a call's result, a timer fired, or an asyncio task ended after I/O of its own
    timer     a timer was pending while a call was open
    note      a value that a relaunch needs, by name: a trace's result, a run, a task's version, a stored path,
              a question whose answer is void
    drop      calls and ends that a relaunch did not repeat, and that later ones do not expect
    replayed  a relaunch has finished its replay
"""

from __future__ import annotations

import dataclasses
from collections import defaultdict, deque
from collections.abc import Iterable
from typing import Any, NamedTuple

Entry = dict[str, Any]
Event = tuple[str, str]
"""CALL or END, and the name of a call or timer."""
CALL, END = "call", "end"
TIMER_PREFIX, BRANCH_PREFIX, QUESTION_PREFIX = "timer/", "branch/", "new/"
THREAD_NOTE = "thread"
"""Names a call that has run in a thread without the task's context, and that a relaunch would repeat."""
VOID_PREFIX = "void/"
"""Of the note on a question that no launch may repeat, because a call before its answer has run again."""


class Folders(NamedTuple):
    """The local folders that each launch gets anew. Journals of release 0.4 have only `cwd`."""

    cwd: str = ""
    tmp: str = ""
    downloads: str = ""


NO_FOLDERS = Folders()


@dataclasses.dataclass(eq=False)
class Record:
    """A call of an earlier launch. Its name is unique in the action; a child or trace has that of its action."""

    name: str
    label: str
    """For messages, such as `task env.train`."""
    target: str = ""
    """What else tells two calls apart: the group, and the module of a trace."""
    digest: str = ""
    """Of its serialized inputs. Empty if only the server knows the call."""
    branch: str = ""
    index: int = 0
    """Among the calls of its branch that have its label and target."""
    first: bool = False
    """It was the first call of an asyncio task."""
    seconds: float = 0.0
    """How long its branch had worked before it."""
    inputs: str = ""
    """The URI of the inputs of a run."""
    options: str = ""
    """A digest of a child's `env_vars`, or of the values that a trace captures."""
    legacy: bool = False
    """Its inputs and result were converted as in release 0.5: dicts sorted, and times in UTC."""
    # Not in the journal's entry:
    number: int = 0
    folders: Folders = NO_FOLDERS
    rank: float | None = None
    """The place of its end among the recorded events."""

    @property
    def title(self) -> str:
        return f"call {self.number} to {self.label}" if self.number else f"the call to {self.label}"


class Child(NamedTuple):
    """What the server has of a child, trace or condition."""

    name: str
    label: str
    aborted: bool
    ended: float | None


class History:
    """Matches the calls of a relaunch with those of earlier launches. Each record is taken at most once.

    Not thread-safe.
    """

    def __init__(self, entries: Iterable[Entry] = ()) -> None:
        self.records: dict[str, Record] = {}
        self.timers: dict[str, Entry] = {}
        self.notes: dict[str, Entry] = {}
        """These and the timers also have the `attempt` and the `raw_data` of the launch that wrote them."""
        self.legacy_notes: dict[str, int] = {}
        """For each note that release 0.5 has written, a number that stands for its launch."""
        self.events: dict[Event, None] = {}
        """What a replay must repeat, in order."""
        self.seconds: dict[str, float] = {}
        """For each call, timer and end of a branch: how long the task had worked before it."""
        self.attempt = 0
        """The attempt that the events stand for."""
        self.children: dict[str, float | None] = {}
        """Those that the server has and that were not aborted, with the time of their end."""
        self._read(entries)
        self.filled: set[str] = {path for note in self.notes.values() for path in note.get("filled", ())}
        """The lazy values and memos that traces have filled, also in this launch: see `Changes` in mutations.py."""
        self.untaken = dict(self.records)
        self._equal: dict[tuple[str, str, str], deque[Record]] = defaultdict(deque)
        self._by_branch: dict[str, deque[Record]] = defaultdict(deque)
        self._by_position: dict[tuple[str, str, str, int], Record] = {}
        self._legacy: dict[str, deque[Record]] = defaultdict(deque)
        self._index()
        self.has_legacy_calls = bool(self._legacy)
        self.questions = {name: each for name, each in self.records.items() if name.startswith(QUESTION_PREFIX)}
        """The journaled ones that are not void, and that this launch has not waited for."""
        for name in [name for name in self.questions if self.is_void(name)]:
            self.void(name)

    def _read(self, entries: Iterable[Entry]) -> None:
        launch: Entry = {}
        folders = NO_FOLDERS
        for entry in entries:
            fields = dict(entry)
            kind = fields.pop("kind")
            if "seconds" in fields:
                self.seconds[fields["name"]] = fields["seconds"]
            if kind == "launch":
                launch, self.attempt = fields, self.attempt or fields["attempt"]
                folders = Folders(*(launch.get(name, "") for name in Folders._fields))
            elif kind == "replayed":
                self.attempt = launch.get("attempt", 0)
            elif kind == "drop":
                for event, name in fields["events"]:
                    self.events.pop((event, name), None)
                    self.timers.pop(name, None)
            elif kind in ("timer", "note"):
                origin = {key: launch.get(key) for key in ("attempt", "raw_data")}
                (self.timers if kind == "timer" else self.notes)[fields["name"]] = fields | origin
                self.legacy_notes.pop(fields["name"], None)
                if "values" not in launch:
                    self.legacy_notes[fields["name"]] = launch.get("read", 0)
            elif kind in (CALL, END):
                self.events[kind, fields["name"]] = None
                if kind == CALL:
                    fields.setdefault("legacy", "values" not in launch)
                    self.records[fields["name"]] = Record(**fields, folders=folders)

    def _index(self) -> None:
        number = 0
        failed: dict[tuple[str, ...], list[Entry]] = defaultdict(list)
        for place, (kind, name) in enumerate(self.events):
            if (record := self.records.get(name)) is None:
                continue
            key, note = (record.branch, record.label, record.target, record.digest), self.notes.get(name, {})
            if kind == END:
                record.rank = place
                failed[key] += [note] * bool(note.get("failed"))
                continue
            # The task has tried a failed trace again by itself, with success. A retry need not.
            for each in failed.pop(key, ()) if note.get("returned") else ():
                each["failed"] = False
            record.number = number = number + 1
            self._by_branch[record.branch].append(record)
            self._by_position[record.label, record.target, record.branch, record.index] = record
        for record in sorted(self.records.values(), key=lambda each: not each.number):
            self._equal[record.label, record.target, record.digest].append(record)
            if record.legacy:
                self._legacy[record.label.partition(" of ")[0]].append(record)

    def add_child(self, child: Child) -> None:
        """The journal lacks the children of earlier releases, and its last entries after a crash."""
        name, label, aborted, ended = child
        if not aborted:
            self.children[name] = ended
        key = QUESTION_PREFIX + name if label.startswith("condition ") else name
        if key not in self.records:
            self.records[key] = self.untaken[key] = Record(key, label)

    def at(self, call: Record) -> Record | None:
        """The untaken call that had the same position."""
        record = self._by_position.get((call.label, call.target, call.branch, call.index))
        return record if record is not None and record.name in self.untaken else None

    def expects_legacy(self, label: str) -> bool:
        """Whether a `legacy` call with this label is untaken. All runs have the label `flyte.run` here."""
        return self._first_untaken(self._legacy.get(label.partition(" of ")[0])) is not None

    def is_void(self, question: str) -> bool:
        return VOID_PREFIX + question in self.notes

    def void(self, question: str) -> None:
        """No call matches it from now on, and no wait for it is expected."""
        self.notes.setdefault(VOID_PREFIX + question, {})
        del self.questions[question]
        self.untaken.pop(question, None)
        self.untaken.pop(question.removeprefix(QUESTION_PREFIX), None)

    def replaced_by(self, question: Record, name: str) -> Record | None:
        """The earlier question, untaken or void, that had the position of a new one or the SDK's `name` for it."""
        position = question.label, question.target, question.branch, question.index
        for record in (self._by_position.get(position), self.records.get(name)):
            if record is not None and (record.name in self.untaken or self.is_void(record.name)):
                return record
        return None

    def equal(self, call: Record) -> Record | None:
        """An untaken call with the same serialized inputs. Among equal calls, each branch gets its own."""
        if (record := self.at(call)) is not None and record.digest == call.digest:
            return record
        return self._first_untaken(self._equal.get((call.label, call.target, call.digest)))

    def next_of(self, branch: str) -> Record | None:
        """The first call that the branch has yet to repeat."""
        return self._first_untaken(self._by_branch.get(branch))

    def _first_untaken(self, records: deque[Record] | None) -> Record | None:
        while records and records[0].name not in self.untaken:
            records.popleft()
        return records[0] if records else None


def from_release_0_3(stored: dict[str, Any]) -> list[Entry]:
    """The entries for the `replay.json` of a task that was suspended by 0.3. Its calls match by their names."""
    labels = stored.get("labels", {})
    entries: list[Entry] = [
        {"kind": kind, "name": name}
        | ({"label": labels[name], "branch": "unknown", "legacy": True} if kind == CALL else {})
        for kind, name in stored.get("events", ())
    ]
    return entries + [{"kind": "note", "name": name, "run": run} for name, run in stored.get("responses", {}).items()]
