"""Crash-loop backoff: the failures of an app's revisions, and when each may start again. Reads no clock."""

from __future__ import annotations

import msgspec

from wingbeat.apps.local.endings import Ending

TRIES = 3
"""A new revision whose replicas end so often before one answers has failed."""
LONGEST_PAUSE = 60.0


class CrashLoop(msgspec.Struct, frozen=True):
    """The failures of one revision since it last worked."""

    ending: Ending
    """The last one."""
    count: int
    again_at: float
    """When the next replica may start."""
    given_up: bool
    """None starts, until somebody asks for the app."""

    @property
    def failed(self) -> bool:
        return self.given_up or self.count >= TRIES

    @property
    def reason(self) -> str:
        crashed = self.ending.reason in ("Crashed", "Exited")
        return "CrashLoop" if crashed and self.count > 1 else self.ending.reason

    @property
    def message(self) -> str:
        return f"{self.count} times in a row {self.ending.message}" if self.count > 1 else self.ending.message


def pause_after(count: int) -> float:
    """Seconds until the next try after so many failures in a row. None after the first one: it may have been an
    accident, and a request may wait."""
    return min(LONGEST_PAUSE, 2.0 ** (count - 2)) if count > 1 else 0.0


class CrashLoopBackoff:
    """By revision."""

    def __init__(self) -> None:
        self._of: dict[int, CrashLoop] = {}

    def note(self, revision: int, ending: Ending, now: float, *, steady: bool, proven: bool) -> CrashLoop:
        """A replica has ended by itself. `steady`: it had been up for long, so what was before counts no more.
        `proven`: the revision has worked, so it is tried for ever."""
        old = self._of.get(revision)
        count = old.count + 1 if old and not steady else 1
        given_up = not proven and (ending.final or count >= TRIES)
        crash_loop = self._of[revision] = CrashLoop(ending, count, now + pause_after(count), given_up)
        return crash_loop

    def of(self, revision: int) -> CrashLoop | None:
        return self._of.get(revision)

    def clear(self, revision: int) -> None:
        self._of.pop(revision, None)

    def held_back(self, now: float) -> frozenset[int]:
        """Revisions of which nothing may start."""
        return frozenset(revision for revision, x in self._of.items() if x.given_up or x.again_at > now)

    def resting(self, now: float) -> bool:
        """Has one been given up so short a while ago that even a request does not bring it back?"""
        return any(x.given_up and x.again_at > now for x in self._of.values())

    def hope(self) -> None:
        """Somebody asks for the app, so what was given up is worth another try."""
        self._of = {revision: msgspec.structs.replace(x, given_up=False) for revision, x in self._of.items()}

    def next_try(self, now: float) -> float | None:
        """Seconds until something that is held back may start."""
        times = [x.again_at - now for x in self._of.values() if x.again_at > now and not x.given_up]
        return min(times, default=None)
