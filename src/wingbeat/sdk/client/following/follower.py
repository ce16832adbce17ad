"""Follows a run with two requests a round, however many actions it has."""

from __future__ import annotations

import contextlib
import os
import re
import sys
import time
from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from itertools import islice
from typing import Any, Protocol

from ...remote.errors import NotFound, RequestError, Unreachable
from ...text.advice import adapted
from ...text.terminal_text import safe
from .output import LogReader
from .plain import PlainView
from .responses import Output
from .source import RunSource
from .tree import ROOT, WAITING, Calls, Line, Node, Tree

PAGE = 2000
FASTEST, IDLE, SLOWEST = 0.15, 1.0, 3.0
"""Seconds between two rounds. The end of the run is reported at once."""
ACTIONS_PER_SECOND = 5000
"""The server scans a run's actions to find those that changed, so a larger run is asked less often."""
LOG_SHARE = 0.1
"""Of the time, at most this much is spent reading the logs of running tasks. Those of pods are costly."""
LIVE_LOGS = 64
"""Running tasks whose logs are read in one round. The others wait for their turn."""
LOGS_PER_REQUEST, MAX_QUERY = 200, 6000
SORTED_LINES = 20_000
EXPLAINED, EXPLAIN_SECONDS, MAX_DEPTH = 4, 2.0, 30
SHOWN_WARNINGS = 5
"""Of the calls of one task."""
RETRY_SECONDS = 0.5
MAX_REFUSALS = 10
_OWN_CHILDREN = re.compile(r"^waiting for [\d,]+ child(ren)?(; |$)")
"""The tree shows that."""

Log = tuple[str, int]
"""An action and an attempt."""


class View(Protocol):
    def show(self, tree: Tree, changed: Sequence[Node], lines: Sequence[Line]) -> None:
        """Called after each round."""

    def say(self, text: str, *, warning: bool = False) -> None:
        """A line about the whole run, from any thread."""

    def close(self) -> None: ...


class Screen(View, Protocol):
    def without_tree(self) -> contextlib.AbstractContextManager[None]:
        """Meanwhile it only prints lines, so that the terminal can show a prompt."""


def make_view(*, err: bool = False) -> Screen:
    """The view that fits standard output, or with `err` standard error."""
    stream = sys.stderr if err else sys.stdout
    can_redraw = stream.isatty() and os.environ.get("TERM", "dumb") not in ("dumb", "unknown")
    if not can_redraw or not stream.encoding.lower().startswith("utf"):
        return PlainView(err=err)
    from .live import LiveView

    return LiveView(err=err)


class Follower:
    """Each line of each attempt reaches the view once: a position advances only with a response that is shown."""

    def __init__(self, run: RunSource, view: View, *, with_logs: bool = True) -> None:
        self._run, self._view, self._with_logs = run, view, with_logs
        self.tree = Tree()
        self.known_warnings: Sequence[str] = ()
        """Those that the user has just read, and that are left out."""
        self.is_stopped = False
        """Whether a task waits at a debugger's prompt."""
        self._cursor, self._wait, self._more = "", 0.0, False
        self._readers: dict[Log, LogReader] = {}
        self._live: dict[Log, None] = {}
        self._ending: dict[Log, None] = {}
        """Logs that no longer grow, and have not been read to their end."""
        self._seen: set[Log] = set()
        self._warned: set[tuple[str, int, str]] = set()
        self._warnings: Counter[Calls] = Counter()
        self._explained_at = time.monotonic()

    @property
    def finished(self) -> bool:
        return ROOT in self.tree.nodes and self.tree.root.ended and not self._more and not self._ending

    def step(self, *, at_once: bool = False) -> None:
        """One round. Raises RequestError if the run has been deleted, or the server keeps refusing."""
        progress = self.get("progress", cursor=self._cursor, limit=PAGE, wait=0 if at_once else round(self._wait, 2))
        self.is_stopped = progress.get("stopped", False)
        self._cursor, self._more = progress["cursor"], progress["more"]
        selection = self._run.selection
        for action in progress["actions"]:
            action["note"] = adapted(action["note"], selection)
            action["warnings"] = [(at, adapted(text, selection)) for at, text in action["warnings"]]
        changed = self.tree.update(progress["actions"])
        for node in changed if self._with_logs else ():
            self._track(node)
        if self.tree.root.ended:
            self._ending, self._live = self._ending | self._live, {}
        lines = [line for node in changed for line in self._new_warnings(node)]
        began = time.monotonic()
        backlog = self._read_logs(lines)
        pace = max(len(self.tree.nodes) / ACTIONS_PER_SECOND, (time.monotonic() - began) / LOG_SHARE, FASTEST)
        self._wait = min(pace if changed or lines else max(pace, min(self._wait * 1.5, IDLE)), SLOWEST)
        if self._more or backlog:
            self._wait = 0
        elif not self.tree.root.ended and time.monotonic() - self._explained_at > EXPLAIN_SECONDS:
            changed += self._explain()
        self._view.show(self.tree, changed, lines)

    def get(self, resource: str, **query: object) -> Any:
        """Waits for a server that is down. One that has just restarted may refuse the previous token."""
        waiting, refusals = False, 0
        while True:
            try:
                if waiting:
                    self._run.reconnect()
                refusals += 1
                response = self._run.get(resource, **query)
            except NotFound:
                raise self._run.missing() from None
            except RequestError as error:
                refusals = 0 if isinstance(error, Unreachable) else refusals
                if refusals > MAX_REFUSALS:
                    raise
                if not waiting:
                    self._view.say(self._outage(error), warning=True)
                waiting = True
                time.sleep(RETRY_SECONDS)
            else:
                if waiting:
                    self._view.say("The server is back.")
                return response

    def _outage(self, error: RequestError) -> str:
        reason = "" if isinstance(error, Unreachable) else f" ({error.message})"
        check = f" Check it with: {error.advice}" if error.advice else ""
        return safe(f"The server is unavailable{reason}. Waiting for it; the run is not lost.{check}")

    def _track(self, node: Node) -> None:
        for attempt in node.action["logs"]:
            log, growing = (node.id, attempt), not node.ended and attempt == node.action["attempts"]
            if log not in self._seen:
                self._seen.add(log)
                self._readers[log] = LogReader()
                self._live[log] = None
            if not growing and log in self._live:
                self._ending[log] = self._live.pop(log)

    def _new_warnings(self, node: Node) -> Iterator[Line]:
        warnings = list(node.action["warnings"])
        if node.action["phase"] == "paused":
            answer = self._run.selection.command("flyte", "signal", "condition", self._run.name, node.id)
            warnings.append((node.action["created"], f"waiting for a signal; answer with: {answer}"))
        for at, text in warnings:
            if (node.id, at, text) not in self._warned and text not in self.known_warnings:
                self._warned.add((node.id, at, text))
                self._warnings[node.calls] += 1
                limit = SHOWN_WARNINGS if node.calls.total > 1 else float("inf")
                if self._warnings[node.calls] <= limit:
                    yield Line(at, safe(node.label), safe(text.partition("\n")[0]), "warning")
                elif self._warnings[node.calls] == limit + 1:
                    yield Line(at, safe(node.calls.name), "further messages about these calls are not shown", "warning")

    def _read_logs(self, lines: list[Line]) -> bool:
        """Returns whether more lines are known to exist."""
        turn = list(islice(self._live, LIVE_LOGS))
        for log in turn:
            self._live[log] = self._live.pop(log)
        root = (ROOT, self.tree.root.action["attempts"])
        due = list(dict.fromkeys([*self._ending, *turn, *([root] if root in self._live else [])]))
        while due and len(lines) < SORTED_LINES:
            places = list(_fitting(f"{id}:{n}:{self._readers[id, n].position}" for id, n in due))
            outputs = self.get("output", logs=",".join(places))
            due = [
                *(log for log, each in zip(due, outputs, strict=False) if self._take(log, each, lines)),
                *due[len(places) :],
            ]
        return bool(due)

    def _take(self, log: Log, output: Output, lines: list[Line]) -> bool:
        reader, node = self._readers[log], self.tree.nodes[log[0]]
        found = list(reader.read(output["lines"]))
        reader.position = output["next"]
        if log in self._ending and not output["more"]:
            found += reader.flush()
            del self._ending[log], self._readers[log]
        node.unfinished_line = reader.unfinished
        label = safe(node.label)
        for at, text, system in found:
            if system:
                lines.append(Line(at, label, adapted(text, self._run.selection), "status"))
            else:
                lines.append(Line(at, label, text, "output"))
        return output["more"]

    def _explain(self) -> list[Node]:
        """A record says most of why its action waits. A pause, a backoff or a stuck pod is known only to `why`."""
        self._explained_at, changed = time.monotonic(), []
        for node in list(islice(self._suspects([self.tree.root.calls]), EXPLAINED)):
            with contextlib.suppress(RequestError):
                response = self._run.get("why", action=node.id)
                why = "" if response["ended"] else _OWN_CHILDREN.sub("", response["why"])
                why = adapted(why, self._run.selection)
                if why != node.why and node.action["phase"] != "paused":
                    node.why = why
                    changed.append(node)
        return changed

    def _suspects(self, all_calls: Iterable[Calls], depth: int = MAX_DEPTH) -> Iterator[Node]:
        """The first waiting and the first active call of each task, from the root down."""
        for calls in all_calls if depth else ():
            waiting = (node for node in calls.unfinished.values() if node.action["phase"] in WAITING)
            yield from islice(waiting, 1)
            for node in islice(calls.active.values(), 1):
                yield from self._suspects(self.tree.calls_of(node.id), depth - 1)
                yield node


def _fitting(places: Iterable[str]) -> Iterator[str]:
    length = 0
    for place in islice(places, LOGS_PER_REQUEST):
        if (length := length + len(place) + 1) > MAX_QUERY:
            return
        yield place
