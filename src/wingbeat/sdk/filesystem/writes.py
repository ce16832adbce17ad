"""The rule for a write that is cut short, in a storage folder and in a bucket."""

from __future__ import annotations

import asyncio
import logging
import sys

_INTERRUPTIONS = (asyncio.CancelledError, KeyboardInterrupt, SystemExit)


class AtomicWrite:
    """A new version of an object. Closing publishes it, unless a write failed or was interrupted."""

    complete = False

    def begin(self, target: str) -> None:
        self._target, self._handling, self.complete = target, sys.exc_info()[1], True

    def discard(self, error: BaseException) -> None:
        if self.complete:
            self.complete = False
            logging.getLogger("flyte").warning("%s was not stored: %r interrupted the write", self._target, error)

    def check_interrupted(self) -> None:
        """The SDK closes its files in `finally`, so only the exception being handled shows that one is cut short."""
        error = sys.exc_info()[1]
        if self.complete and isinstance(error, _INTERRUPTIONS) and error is not self._handling:
            self.discard(error)
