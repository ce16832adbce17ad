"""The view for a terminal: the tasks' output scrolls above a tree that is redrawn. Nothing is parsed as markup."""

from __future__ import annotations

import contextlib
import time
import zlib
from collections.abc import Iterator, Sequence
from itertools import islice

from rich.console import Console, Group
from rich.live import Live
from rich.segment import Segment, Segments
from rich.style import Style
from rich.text import Text

from ...text.terminal_text import as_displayed, safe
from ...text.words import span_words
from .tree import FAILED, WAITING, Calls, Line, Node, Tree, words_for

BAR = 20
MAX_NAME = 32
DETAIL = ((12, 3), (6, 2), (3, 1), (1, 0))
"""How many finished tasks of a parent, and how many calls of a fan-out, are listed. The first that fits is used."""
_SIGNS = {
    "queued": ("○", "dim"),
    "waiting": ("◌", "yellow"),
    "starting": ("◔", "cyan"),
    "running": ("●", "cyan"),
    "paused": ("‖", "yellow"),
    "succeeded": ("✓", "green"),
    "cached": ("✓", "green"),
    "reused": ("↺", "green"),
    "failed": ("✗", "red"),
    "timed-out": ("✗", "red"),
    "aborted": ("⊘", "dim"),
}
_LABELS = [Style(color=color) for color in ("cyan", "magenta", "blue", "green")]
_TEXTS = {"output": None, "status": Style(dim=True), "warning": Style(color="yellow")}

Row = tuple[Text, Text]
"""A branch with its name, and what follows in a column of its own."""


class LiveView:
    """The tree never has more rows than the screen, because Rich cannot redraw those that have scrolled away."""

    def __init__(self, console: Console | None = None, *, err: bool = False) -> None:
        self._console = console or Console(stderr=err, markup=False, emoji=False, highlight=False)
        self._live = self._new_live()
        self._width = 0
        self._closed = self._is_hidden = False

    def _new_live(self) -> Live:
        return Live(console=self._console, auto_refresh=False, redirect_stdout=False, redirect_stderr=False)

    @contextlib.contextmanager
    def without_tree(self) -> Iterator[None]:
        self._is_hidden = self._live.transient = True
        self._live.stop()
        try:
            yield
        finally:
            self._live, self._is_hidden = self._new_live(), False

    def say(self, text: str, *, warning: bool = False) -> None:
        self._print([Segment(text, _TEXTS["warning"] if warning else None), Segment.line()])

    def close(self) -> None:
        self._closed = True
        self._live.stop()

    def show(self, tree: Tree, changed: Sequence[Node], lines: Sequence[Line]) -> None:
        if self._closed:
            return
        if not self._is_hidden:
            self._live.update(Group(*render(tree, self._console.height - 2, time.time_ns() // 1000)))
            self._live.start()
        self._width = max([self._width, *(min(len(line.label), MAX_NAME) for line in lines)])
        if lines:
            self._print([part for line in sorted(lines, key=lambda line: line.at) for part in self._segments(line)])
        if not self._is_hidden:
            self._live.refresh()

    def _print(self, segments: list[Segment]) -> None:
        """The terminal wraps long lines, so that they can be copied. That is also many times faster."""
        self._console.print(Segments(segments), crop=False, end="")

    def _segments(self, line: Line) -> Iterator[Segment]:
        task = line.label.partition("#")[0]
        yield Segment(f"{line.label:<{self._width}} │ ", _LABELS[zlib.crc32(task.encode()) % len(_LABELS)])
        yield Segment(line.text, _TEXTS[line.kind])
        yield Segment.line()


def render(tree: Tree, height: int, now: int) -> list[Text]:
    """At most `height` rows, each of one line. The time that it takes does not depend on the size of a fan-out."""
    height = max(height, 2)
    for finished, members in DETAIL:
        rows = list(islice(_Rows(tree, now, finished, members).of_node(tree.root, "", ""), height + 1))
        if len(rows) <= height:
            break
    else:
        rows[height - 1 :] = [(Text("…", "dim"), Text())]
    width = max(name.cell_len for name, rest in rows if rest)
    return [
        Text.assemble(name, " " * (width + 2 - name.cell_len) if rest else "", rest, no_wrap=True, overflow="ellipsis")
        for name, rest in rows
    ]


class _Rows:
    def __init__(self, tree: Tree, now: int, finished: int, members: int) -> None:
        self._tree, self._now, self._finished, self._members = tree, now, finished, members

    def of_node(self, node: Node, branch: str, indent: str) -> Iterator[Row]:
        yield _name(branch, node.state, node.label if node.calls.total > 1 else node.calls.title), self._status(node)
        all_calls = self._tree.calls_of(node.id)
        finished = [calls for calls in all_calls if not calls.unfinished and not calls.failed]
        hidden = set(finished[: -self._finished]) if len(finished) > self._finished + 1 else set()
        if hidden:
            yield Text(f"{indent}├─ {sum(calls.total for calls in hidden):,} earlier calls", "dim"), Text()
        shown = [calls for calls in all_calls if calls not in hidden]
        for calls, place in zip(shown, _branches(indent, len(shown)), strict=True):
            if calls.first and calls.total == 1:
                yield from self.of_node(calls.first, *place)
            else:
                yield from self._of_fan_out(calls, *place)

    def _of_fan_out(self, calls: Calls, branch: str, indent: str) -> Iterator[Row]:
        state = "running" if calls.active else "waiting" if calls.unfinished else "failed" if calls.failed else ""
        state = state or next(each for each in ("aborted", "succeeded", "cached", "reused") if calls.states[each])
        bad, done = (-(-BAR * len(calls.failed) // calls.total), BAR * calls.done // calls.total)
        bar = Text.assemble(("━" * (done - bad), "green"), ("━" * bad, "red"), ("─" * (BAR - max(done, bad)), "dim"))
        counts = f" {calls.done:,}/{calls.total:,}  "
        yield _name(branch, state, calls.title), Text.assemble(bar, counts, (calls.counts(but="succeeded"), "dim"))
        waiting = (node for node in calls.unfinished.values() if node.action["phase"] in WAITING)
        members = [*calls.failed[: self._members], *islice(calls.active.values(), self._members)]
        members += [node for node in islice(waiting, min(self._members, 1)) if node.note]
        for node, place in zip(members, _branches(indent, len(members)), strict=True):
            yield from self.of_node(node, *place)

    def _status(self, node: Node) -> Text:
        action, state = node.action, node.state
        if state in ("cached", "reused") or not action["started"] or (action["phase"] in WAITING and node.note):
            words = "" if node.note and state in ("queued", "waiting") else words_for(state)
        else:
            words = span_words(((action["ended"] or self._now) - action["started"]) / 1e6)
        parts = [(words, "dim"), (f"attempt {action['attempts']}" if action["attempts"] > 1 else "", "dim")]
        if node.note and state not in ("succeeded", "cached", "reused"):
            parts.append((safe(node.note.partition("\n")[0]), "red" if state in FAILED else "yellow"))
        elif not node.ended:
            parts.append((safe(as_displayed(node.unfinished_line)), ""))
        return Text("  ").join(Text(text, style) for text, style in parts if text) or Text(" ")


def _name(branch: str, state: str, name: str) -> Text:
    name = safe(name)
    name = name if len(name) <= MAX_NAME else f"{name[: MAX_NAME - 1]}…"
    return Text.assemble((branch, "dim"), _SIGNS.get(state, ("?", "")), f" {name}")


def _branches(indent: str, count: int) -> Iterator[tuple[str, str]]:
    """For each child, what precedes its own row and those of its children."""
    for number in range(1, count + 1):
        yield (f"{indent}└─ ", f"{indent}   ") if number == count else (f"{indent}├─ ", f"{indent}│  ")
