"""A command on a pseudo-terminal, whose screen an emulator keeps."""

import fcntl
import os
import pty
import select
import struct
import subprocess
import sys
import termios
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path

import pyte

from .waiting import until

_TAKE_TERMINAL = "import os, sys; os.login_tty(0); os.execv(sys.argv[1], sys.argv[1:])"


class Terminal:
    def __init__(self, command: Sequence[str], env: Mapping[str, str], cwd: Path, columns: int = 80, rows: int = 24):
        self.screen = pyte.HistoryScreen(columns, rows, history=10_000)
        self.written = b""
        """All that the command has written, with its codes."""
        self._stream = pyte.ByteStream(self.screen)
        self._ours, theirs = pty.openpty()
        fcntl.ioctl(theirs, termios.TIOCSWINSZ, struct.pack("HHHH", rows, columns, 0, 0))
        env = {name: value for name, value in env.items() if name not in ("COLUMNS", "LINES", "NO_COLOR")}
        env |= {"TERM": "xterm-256color", "LANG": "C.UTF-8"}
        program = str(Path(sys.executable).with_name(command[0]))
        self.process = subprocess.Popen(
            [sys.executable, "-I", "-c", _TAKE_TERMINAL, program, *command[1:]], stdin=theirs, env=env, cwd=cwd
        )
        os.close(theirs)

    def __enter__(self) -> "Terminal":
        return self

    def __exit__(self, *exception: object) -> None:
        self.process.kill()
        self.process.wait()
        os.close(self._ours)

    def read(self) -> bool:
        """Takes in what has been written. False once the command has closed the terminal."""
        while select.select([self._ours], [], [], 0.01)[0]:
            try:
                data = os.read(self._ours, 65536)
            except OSError:
                return False
            self.written += data
            self._stream.feed(data)
        return True

    @property
    def text(self) -> str:
        """The lines that have scrolled away, and the screen."""
        columns = range(self.screen.columns)
        gone = ["".join(line[column].data for column in columns) for line in self.screen.history.top]
        return "\n".join(line.rstrip() for line in (*gone, *self.screen.display)).rstrip()

    def until(self, condition: Callable[[str], object], seconds: float = 100) -> str:
        def met() -> str:
            is_open = self.read()
            assert condition(self.text) or is_open, self.text
            return self.text if condition(self.text) else ""

        return until(met, seconds, lambda: self.text)

    def type(self, keys: str) -> None:
        os.write(self._ours, keys.encode())

    def wait(self, seconds: float = 100) -> int:
        until(lambda: not self.read(), seconds, lambda: self.text)
        return self.process.wait(seconds)
