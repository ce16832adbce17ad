"""The view for a pipe: lines that are never redrawn, with `|` before a task's output and `:` before its status."""

from __future__ import annotations

import contextlib
import re
import time
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field

from ...text.printing import echo
from ...text.terminal_text import safe
from ...text.words import span_words
from .tree import FAILED, WAITING, Calls, Line, Node, Tree, words_for

PROGRESS_SECONDS = 5.0
SHOWN_FAILURES = 5


@dataclass
class _Reported:
    """What has been printed about the calls of one task."""

    at: float = field(default_factory=time.monotonic)
    text: str = ""
    finished: int = 0
    ended: int = 0
    failures: int = 0
    reasons: set[str] = field(default_factory=set)


class PlainView:
    """A task that is called once gets a line for each change. A fan-out gets its counts every few seconds."""

    def __init__(self, *, err: bool = False) -> None:
        self._err = err
        self._reported: dict[Calls, _Reported] = {}
        self._states: dict[str, tuple[str, int]] = {}
        self._behind: dict[Calls, None] = {}

    def say(self, text: str, *, warning: bool = False) -> None:
        echo(text, err=self._err)

    def without_tree(self) -> contextlib.AbstractContextManager[None]:
        return contextlib.nullcontext()

    def close(self) -> None:
        pass

    def show(self, tree: Tree, changed: Sequence[Node], lines: Sequence[Line]) -> None:
        found = [*lines, *(line for node in changed for line in self._changes(node))]
        found += [line for calls in list(self._behind) for line in self._progress(calls, tree)]
        if found:
            echo("\n".join(map(_text, sorted(found, key=lambda line: line.at))), err=self._err)

    def _changes(self, node: Node) -> Iterator[Line]:
        action, calls, label = node.action, node.calls, safe(node.label)
        reported, state = self._reported.setdefault(calls, _Reported()), (node.state, action["attempts"])
        is_new, self._states[node.id] = self._states.get(node.id) != state, state
        if alone := calls.total == 1 and not calls.group:
            if is_new and action["phase"] == "running" and action["attempts"] == 1:
                yield Line((action["started"] or action["created"]) - 1, label, "running", "status")
        else:
            self._behind[calls] = None
            reported.ended = max(reported.ended, action["ended"] or 0)
        if is_new and node.ended:
            reported.failures += (failed := action["phase"] in FAILED)
            if alone or (failed and reported.failures <= SHOWN_FAILURES):
                yield Line(action["ended"] or action["created"], label, _ending(node), "status")
        elif not node.ended and (node.why or (action["note"] and action["phase"] not in WAITING)):
            reason = re.sub(r"[\d.,]+( (ms|s|min|h)\b)?", "", node.note)  # A countdown is one reason.
            if reason not in reported.reasons:
                reported.reasons.add(reason)
                yield Line(time.time_ns() // 1000, label, safe(node.note), "status")

    def _progress(self, calls: Calls, tree: Tree) -> Iterator[Line]:
        """A loop finishes all its calls after each of them, so that is news only when their number has doubled."""
        reported, now = self._reported[calls], time.monotonic()
        parent = tree.nodes.get(calls.first.action["parent"]) if calls.first else None
        finished = not calls.unfinished and calls.total >= 2 * reported.finished
        if finished or now - reported.at >= PROGRESS_SECONDS or tree.root.ended or (parent and parent.ended):
            del self._behind[calls]
            text = f"{calls.done:,} of {calls.total:,} done ({calls.counts()})"
            if text != reported.text:
                reported.at, reported.text = now, text
                reported.finished = reported.finished if calls.unfinished else calls.total
                first = calls.first.action["created"] if calls.first else 0
                yield Line(reported.ended or first, safe(calls.title), text, "status")


def _ending(node: Node) -> str:
    action = node.action
    ran = action["started"] and action["ended"] and node.state not in ("cached", "reused")
    took = f" after {span_words(((action['ended'] or 0) - (action['started'] or 0)) / 1e6)}" if ran else ""
    note = f": {action['note']}" if action["note"] and action["phase"] in (*FAILED, "aborted") else ""
    return safe(f"{words_for(node.state)}{took}{note}".partition("\n")[0])


def _text(line: Line) -> str:
    return f"{line.label} | {line.text}" if line.kind == "output" else f"{line.label}: {line.text}"
