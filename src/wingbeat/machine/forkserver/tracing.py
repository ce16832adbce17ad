"""Sees which functions run while a task starts."""

from __future__ import annotations

import contextlib
import os
import sys
import threading
from collections.abc import Callable, Iterator
from types import FrameType
from typing import Any

from .stamps import site_folders


class CallTracer:
    """Reports the calls of code that is not installed, in the thread that starts it and in new threads.

    It never displaces a debugger or a coverage tool. If there is one, it is not `intact`, and may have missed calls.
    """

    def __init__(self, called: Callable[[FrameType], Any]) -> None:
        """`called` may return a trace function for the frame."""
        self._called = called
        ours = os.path.dirname(os.path.dirname(os.path.dirname(__file__)))
        self._ignored = ("<", *(f"{each}/" for each in (*site_folders(), os.path.dirname(os.__file__), ours)))
        self._running = False

    @property
    def intact(self) -> bool:
        return self._running and sys.gettrace() == self._trace and threading.gettrace() == self._trace

    def start(self) -> None:
        if sys.gettrace() is None and threading.gettrace() is None:
            self._running = True
            threading.settrace(self._trace)
            sys.settrace(self._trace)

    def stop(self) -> None:
        """Other threads stop at their next call."""
        self._running = False
        if threading.gettrace() == self._trace:
            threading.settrace(None)
        if sys.gettrace() == self._trace:
            sys.settrace(None)

    @contextlib.contextmanager
    def paused(self) -> Iterator[None]:
        """In this thread. Tracing slows all code down."""
        tracing = sys.gettrace() == self._trace
        if tracing:
            sys.settrace(None)
        try:
            yield
        finally:
            if tracing and sys.gettrace() is None:
                sys.settrace(self._trace)

    def _trace(self, frame: FrameType, event: str, argument: object) -> Any:
        if not self._running:
            sys.settrace(None)
        elif not frame.f_code.co_filename.startswith(self._ignored):
            return self._called(frame)
        return None
