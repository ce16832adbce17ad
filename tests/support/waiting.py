"""Polling with a deadline."""

import time
from collections.abc import Callable
from typing import Any


def until(condition: Callable[[], Any], seconds: float, what: str | Callable[[], str], interval: float = 0.05) -> Any:
    """Poll until `condition` returns a true value, and return it. `what` describes a timeout; it may be a function."""
    deadline = time.monotonic() + seconds
    while not (found := condition()):
        assert time.monotonic() < deadline, f"not within {seconds} s: {what() if callable(what) else what}"
        time.sleep(interval)
    return found
