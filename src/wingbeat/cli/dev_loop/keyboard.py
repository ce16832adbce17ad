"""Single keys from the terminal."""

from __future__ import annotations

import contextlib
import os
import re
import termios
import tty
from typing import Any

from wingbeat.cli.terminal import STDIN, in_background

ENTER = "\n"
_ESCAPE_SEQUENCE = re.compile(rb"\x1b(\[[0-?]*[ -/]*[@-~]|O?.)?", re.DOTALL)


class Keyboard:
    """The terminal's settings differ from the user's only between `listen` and `release`, and only while this process
    is in the foreground. At other times, a round can prompt for a login or stop in a debugger."""

    def __init__(self) -> None:
        self.is_present = os.isatty(STDIN)
        self._saved: list[Any] | None = None

    def listen(self) -> bool:
        """Whether keys can be read now. A background job that touched the terminal would be stopped."""
        if self._saved is None and self.is_present and not in_background():
            with contextlib.suppress(termios.error):
                self._saved = termios.tcgetattr(STDIN)
                tty.setcbreak(STDIN, termios.TCSANOW)
        return self._saved is not None

    def release(self) -> None:
        if self._saved is not None:
            with contextlib.suppress(termios.error):  # The terminal is gone.
                termios.tcsetattr(STDIN, termios.TCSANOW, self._saved)
            self._saved = None

    def read(self) -> str:
        """The keys that have been pressed, with the end of input as `q`. Text with other characters
        gives none: a command that was pasted into the wrong window must not abort a run."""
        if self._saved is None:
            return ""
        try:
            typed = os.read(STDIN, 4096)
        except OSError:
            return "q"
        if typed in (b"", b"\x04"):
            return "q"
        if typed in (b"\n", b"\r"):
            return ENTER
        keys = _ESCAPE_SEQUENCE.sub(b"", typed).decode(errors="replace").strip().lower()
        return keys if set(keys) <= set("rfadq") else ""
