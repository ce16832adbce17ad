"""What the probes of a ready replica mean: whether it gets requests, and when it is ended. Reads no clock."""

from __future__ import annotations

from wingbeat.apps.backend import Revision, Timeouts
from wingbeat.apps.local import probes
from wingbeat.apps.local.endings import Ending

MAX_FAILED_PROBES = 3
"""Failed liveness probes in a row after which it is replaced."""


class Health:
    """A timeout alone never ends a replica that has a request in progress, since a busy one times out too."""

    def __init__(self, revision: Revision) -> None:
        self._revision = revision
        self.freeze = ""
        """How it is frozen, as the end of a sentence; empty if it is not."""
        self._frozen_at = self._answered_at = 0.0
        self._failures = 0
        self._problem = ""

    def note_freeze(self, freeze: str, now: float) -> None:
        if not self.freeze:
            self._frozen_at = now
        self.freeze = freeze

    def note_probe(self, problem: str, now: float) -> None:
        """Of liveness. Without a path it only connects, which times out when a busy server's backlog is full."""
        if isinstance(problem, probes.TimedOut) and (self.freeze or not self._revision.liveness_path):
            problem = ""
        self._failures, self._problem = self._failures + 1 if problem else 0, problem
        if self._failures < MAX_FAILED_PROBES:
            self._answered_at = now

    @property
    def failing(self) -> bool:
        return self._failures >= MAX_FAILED_PROBES

    @property
    def silence(self) -> str:
        """Why it gets no requests, as the end of a sentence; empty if it does."""
        return self.freeze or (f"fails its liveness probe: {self._problem}" if self.failing else "")

    def frozen_too_long(self, now: float, limit: float) -> Ending | None:
        if self.freeze and now - self._frozen_at >= limit:
            return Ending(reason="Frozen", message=f"it was frozen for {limit:g} s and was killed")
        return None

    def dead(self, now: float, *, has_requests: bool) -> Ending | None:
        """For one that is `failing`."""
        in_time = now - self._answered_at < (self._revision.timeouts.request or Timeouts().request)
        if isinstance(self._problem, probes.TimedOut) and has_requests and in_time:
            return None
        message = f"it was terminated: {self._problem}"
        if self._problem == probes.SILENT:
            message = f"it stopped listening on port {self._revision.port} and was terminated"
        return Ending(reason="NotListening", message=message)
