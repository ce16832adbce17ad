"""The order of admission: by queue priority, then round-robin between projects, their users, and those users' runs."""

from __future__ import annotations

from collections import defaultdict

import msgspec

from wingbeat.scheduling.fair_queue import FairQueue, Position

Rank = tuple[int, int, int, Position]
"""Negated priority, when its project and its user were last served, its position. The lowest is served first."""


class _Entry(msgspec.Struct):
    project: str
    user: tuple[str, str]
    run: str
    position: Position
    held: Rank | None = None


class FairShare:
    """Serves the project, and in it the user, that was served least recently. Waiting earns at most one turn."""

    def __init__(self) -> None:
        self._entries: dict[str, _Entry] = {}
        self._runs: defaultdict[tuple[str, str], FairQueue] = defaultdict(FairQueue)
        self._turn = 0
        self._last_turn: dict[str | tuple[str, str], int] = {}
        """Kept while a project or user has nothing queued, or queueing one entry at a time would always come first."""

    def join(self, token: str, project: str, user: str, run: str, priority: int) -> None:
        self._entries[token] = _Entry(project, (project, user), run, self._runs[project, user].join(run, priority))

    def leave(self, token: str) -> None:
        """The entry was served or cancelled."""
        entry = self._entries.pop(token)
        self._runs[entry.user].leave(entry.run)

    def served(self, token: str) -> None:
        entry = self._entries[token]
        self._turn += 1
        self._last_turn[entry.project] = self._last_turn[entry.user] = self._turn
        self._runs[entry.user].served(entry.position)

    def rank(self, token: str) -> Rank:
        entry, last = self._entries[token], self._last_turn
        return entry.held or (entry.position[0], last.get(entry.project, 0), last.get(entry.user, 0), entry.position)

    def hold(self, token: str) -> None:
        """Keep the entry's rank from now on, even if other entries of its project are served before it."""
        self._entries[token].held = self.rank(token)
