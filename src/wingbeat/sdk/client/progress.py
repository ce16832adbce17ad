"""Reports the progress of an upload on a terminal."""

from __future__ import annotations

import contextlib
import sys
import time
from collections.abc import Callable

MIN_SECONDS = 1.0
"""Before the first line, and between lines."""
MAX_SECONDS = 30.0
"""Between lines, while bytes are being sent."""


class Progress:
    """The bytes of one file or directory that have been sent. A quick upload prints nothing, and a slow one a line
    for each tenth.

    It writes only whole lines, to standard error and only if that is a terminal. It never moves the cursor, which may
    belong to the SDK's spinner. All calls come from one event loop."""

    def __init__(self, name: str, total: int, clock: Callable[[], float] = time.monotonic) -> None:
        self._name, self._total, self._clock = name, total, clock
        self._sent = self._reported = 0
        self._reported_at = clock()

    def advance(self, size: int) -> None:
        self._sent += size
        now = self._clock()
        waited = now - self._reported_at
        is_due = waited >= MAX_SECONDS or (waited >= MIN_SECONDS and self._sent - self._reported >= self._total / 10)
        is_last = self._sent == self._total and 0 < self._reported < self._total
        if is_due or is_last:
            self._reported, self._reported_at = self._sent, now
            self._report()

    def take_back(self, size: int) -> None:
        """These bytes were part of a request that has failed."""
        self._sent -= size
        self._reported = min(self._reported, self._sent)

    def _report(self) -> None:
        # While a spinner runs, sys.stderr is a proxy that prints above it.
        stream = getattr(sys.stderr, "rich_proxied_file", sys.stderr)
        line = f"Uploading {self._name!r}: {self._sent / 1e6:,.1f} of {self._total / 1e6:,.1f} MB"
        with contextlib.suppress(OSError, ValueError):  # A terminal that was closed must not fail the upload.
            if stream is not None and stream.isatty():
                print(line, file=sys.stderr, flush=True)
