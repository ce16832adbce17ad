"""The code that an action ran, with the line at which it failed. In a recovery, also what the edit changed."""

from __future__ import annotations

import asyncio
import difflib
import re
from collections import Counter
from collections.abc import Callable, Collection, Iterator
from functools import partial
from itertools import accumulate
from typing import Literal, TypedDict

from cachetools import LRUCache
from msgspec.structs import replace

from wingbeat.auth import Denied
from wingbeat.catalog.operations import Operations
from wingbeat.control.data.code import Code, code_of
from wingbeat.control.data.sources import MAX_FILE, NoSources, Sources, read_sources
from wingbeat.control.data.specs import Specs
from wingbeat.control.masking.runs import RunMasks
from wingbeat.control.recovery.options import plan_of
from wingbeat.database import RecordQuery, Records
from wingbeat.plugins.common.mask import Mask
from wingbeat.resources import ROOT_ACTION, ActionRecord, ActionType, ErrorInfo, TaskId
from wingbeat.sdk.text.words import size_text
from wingbeat.server.api.outcome import with_frames
from wingbeat.server.api.query import CodeQuery
from wingbeat.storage import Storage

MAX_LINE = 2000
"""Characters shown of one line."""
MAX_COMPARISONS = 1_000_000
"""Of lines, for one difference. The parts of the file that are left after that are shown as replaced."""
MAX_OTHER_CHANGES = 50
_REMEMBERED_BUNDLES = 4
_FRAME = re.compile(r'File "([^"\n]{1,1000})", line (\d{1,9})')
_INSTALLED = re.compile(r"/(site|dist)-packages/|/lib/python3[^/]*/")

Change = Literal["", "added", "removed", "changed"]
CodeLine = tuple[Change, int, str]
"""A removed line has its number in the earlier file."""


class SourceFile(TypedDict):
    name: str
    change: Change


class FailedLine(TypedDict):
    """The innermost frame of the traceback that is in the bundle."""

    file: str
    number: int
    text: str


class CodeView(TypedDict):
    """`lines` are those of `file`. With `earlier`, changes are relative to that run's code, and `other_changes` names
    changed files that are not source. `problem` says why something is not shown."""

    files: list[SourceFile]
    file: str
    lines: list[CodeLine]
    failure: FailedLine | None
    earlier: str
    other_changes: list[str]
    problem: str


class CodeViewer:
    """Reads one bundle at a time and remembers the last few, so that its memory is bounded.

    `authorize` raises Denied unless the caller may read a URI. A task of another project has that project's bundle."""

    def __init__(self, records: Records, storage: Storage, masks: RunMasks, authorize: Callable[[str], str]) -> None:
        self._records, self._storage, self._masks, self._authorize = records, storage, masks, authorize
        self._bundles: LRUCache[str, Sources] = LRUCache(_REMEMBERED_BUNDLES)
        self._reads: Operations[Sources] = Operations()
        self._reading = asyncio.Lock()

    async def view(self, query: CodeQuery) -> CodeView:
        record = task = await self._records.get(query.action_id)
        while task.action_type != ActionType.TASK and task.parent:  # A trace or a condition is its caller's code.
            task = await self._records.get(replace(task.id, action=task.parent))
        view = CodeView(files=[], file="", lines=[], failure=None, earlier="", other_changes=[], problem="")
        code = await self.code(task)
        try:
            new = old = await self.sources(code)
        except NoSources as error:
            return view | {"problem": str(error)}
        root = await self._records.get(replace(task.id, action=ROOT_ACTION))
        if earlier := query.base or plan_of(root.run_spec).earlier:
            try:
                if query.base:
                    base = await self._records.get(replace(task.id, run=earlier, action=query.base_action))
                    old = await self.sources(await self.code(base))
                else:
                    old = await self.sources(await self._earlier_code(task, root, earlier))
                view["earlier"] = earlier
            except NoSources as error:
                view["problem"] = f"It cannot be compared with run {earlier}. {error}"
        mask = await self._masks.of(task.id.run_id)
        if 0 < query.attempt < record.attempts:
            attempts = await self._records.attempts(record.id)
            failure = next((each.error for each in attempts if each.attempt == query.attempt), None)
        else:
            failure = with_frames(record, task).error
        await asyncio.to_thread(_fill, view, old, new, query.file, code, failure, mask)
        return view

    async def code(self, task: ActionRecord) -> Code:
        return code_of(await Specs(self._records).of(task) if task.action_type == ActionType.TASK else b"")

    async def _earlier_code(self, task: ActionRecord, root: ActionRecord, earlier: str) -> Code:
        """That of the earlier root, unless the task has a bundle of its own. Raises NoSources."""
        query = RecordQuery(org=root.id.org, project=root.id.project, domain=root.id.domain, run=earlier, limit=1)
        if task.task and (await self.code(task)).bundle != (await self.code(root)).bundle:
            query = replace(query, task=TaskId("", "", "", task.task.name, ""))
        else:
            query = replace(query, parent="")
        if not (found := await self._records.list(query)):
            raise NoSources("That run was pruned, or did not call this task.")
        return await self.code(found[0])

    async def sources(self, code: Code) -> Sources:
        """Raises NoSources."""
        if code.pickled:
            raise NoSources("The code was pickled, as from a notebook, so there are no source files.")
        if not code.bundle:
            raise NoSources("The task has no code bundle: its code is in its image, or it is a command or a query.")
        try:
            uri = self._authorize(code.bundle)
        except Denied as error:
            raise NoSources(f"The code belongs to another project: {error}") from None
        if uri in self._bundles:
            return self._bundles[uri]
        return await self._reads.run(uri, partial(self._read, uri))

    async def _read(self, uri: str) -> Sources:
        async with self._reading:
            found = self._bundles[uri] = await asyncio.to_thread(read_sources, self._storage, uri)
        return found


def _fill(
    view: CodeView, old: Sources, new: Sources, wanted: str, code: Code, error: ErrorInfo | None, mask: Mask
) -> None:
    changes = {name: _change(old, new, name) for name in sorted({*old.digests, *new.digests})}
    sources = {name: change for name, change in changes.items() if name in old.texts or name in new.texts}
    view["files"] = [SourceFile(name=name, change=change) for name, change in sources.items()]
    view["other_changes"] = [name for name in changes if changes[name] and name not in sources][:MAX_OTHER_CHANGES]
    if error and (frame := _failed_frame(error, new.texts)):
        name, number = frame
        line = "".join(_lines(new.texts[name], mask)[number - 1 : number])
        view["failure"] = FailedLine(file=name, number=number, text=line[:MAX_LINE].strip())
    failed = view["failure"]["file"] if view["failure"] else ""
    module = code.entry[0].replace(".", "/")
    choices = (wanted, failed, *(name for name in sources if sources[name]), f"{module}.py", *sources)
    view["file"] = file = next((name for name in choices if name in sources), "")
    before, after = old.texts.get(file, ""), new.texts.get(file, "")
    if not file:
        view["problem"] = "The code bundle has no source files."
    elif before is None or after is None:
        view["problem"] = f"This file is too large to show: it has over {size_text(MAX_FILE)}, or too many precede it."
    else:
        lines = _differences(_lines(before, mask), _lines(after, mask))
        view["lines"] = [(change, number, _cut(text)) for change, number, text in lines]


def changed_lines(old: Sources, new: Sources, mask: Mask) -> Iterator[str]:
    """`FILE:NUMBER TEXT` for each added line, or for each removed line of a file that got none. Others are named."""
    for name in sorted({*old.digests, *new.digests}):
        change, before, after = _change(old, new, name), old.texts.get(name), new.texts.get(name)
        if not change:
            continue
        lines = [] if before is None or after is None else _differences(_lines(before, mask), _lines(after, mask))
        edited = [(kind, number, text.strip()) for kind, number, text in lines if kind and text.strip()]
        added = [f"{name}:{number} {text}" for kind, number, text in edited if kind == "added"]
        removed = [f"{name}:{number} removed: {text}" for _, number, text in edited]
        yield from added or removed or [name if change == "changed" else f"{name} {change}"]


def _change(old: Sources, new: Sources, name: str) -> Change:
    if name not in old.digests:
        return "added"
    if name not in new.digests:
        return "removed"
    return "" if old.digests[name] == new.digests[name] else "changed"


def _lines(text: str | None, mask: Mask) -> list[str]:
    """Masked line by line, as a log is, so that the numbers stay."""
    return [mask.text(line) for line in text.removesuffix("\n").split("\n")] if text else []


def _cut(line: str) -> str:
    return line if len(line) <= MAX_LINE else f"{line[:MAX_LINE]}…"


def _failed_frame(error: ErrorInfo, files: Collection[str]) -> tuple[str, int] | None:
    """A frame's path is in the launch's own folder, so the longest name in the bundle that it ends with is meant."""
    for path, number in reversed(_FRAME.findall((error.traceback or error.message)[-100_000:])):
        parts = path.split("/")
        endings = ("/".join(parts[first:]) for first in range(len(parts)))
        if not _INSTALLED.search(path) and (name := next((each for each in endings if each in files), "")):
            return name, int(number)
    return None


class _BoundedMatcher(difflib.SequenceMatcher[str]):
    """Finds no more matches once it has used up `MAX_COMPARISONS`. Unbounded, a repetitive file takes cubic time."""

    def __init__(self, old: list[str], new: list[str]) -> None:
        super().__init__(None, old, new)
        occurrences = Counter(line for line in new if line not in self.bpopular)  # type: ignore[attr-defined]
        # A search visits each old line of its range, and each occurrence of that line among the new ones.
        self._cost_before = [0, *accumulate(1 + occurrences[line] for line in old)]
        self._budget = MAX_COMPARISONS

    def find_longest_match(
        self, alo: int = 0, ahi: int | None = None, blo: int = 0, bhi: int | None = None
    ) -> difflib.Match:
        cost = self._cost_before[-1 if ahi is None else ahi] - self._cost_before[alo]
        if cost > self._budget:
            return difflib.Match(alo, blo, 0)
        self._budget -= cost
        return super().find_longest_match(alo, ahi, blo, bhi)


def _differences(old: list[str], new: list[str]) -> Iterator[CodeLine]:
    """All lines of both."""
    head = _common_length(old, new)
    tail = _common_length(old[head:][::-1], new[head:][::-1])
    before, after = old[head : len(old) - tail], new[head : len(new) - tail]
    blocks = _BoundedMatcher(before, after).get_matching_blocks()
    same = [(-head, -head, head), *blocks, (len(before), len(after), tail)]
    old_at = new_at = 0
    for old_start, new_start, length in same:
        old_start, new_start = old_start + head, new_start + head
        yield from (("removed", index + 1, old[index]) for index in range(old_at, old_start))
        yield from (("added", index + 1, new[index]) for index in range(new_at, new_start))
        yield from (("", index + 1, new[index]) for index in range(new_start, new_start + length))
        old_at, new_at = old_start + length, new_start + length


def _common_length(one: list[str], other: list[str]) -> int:
    pairs = enumerate(zip(one, other, strict=False))
    return next((index for index, (a, b) in pairs if a != b), min(len(one), len(other)))
