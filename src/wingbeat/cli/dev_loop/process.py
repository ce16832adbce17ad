"""The process of a round as the loop sees it, and the messages between the two."""

from __future__ import annotations

import atexit
import contextlib
import datetime as dt
import enum
import os
import signal
import sys
import time
import traceback
from collections.abc import Callable
from multiprocessing.connection import Connection, Pipe
from pathlib import Path
from typing import ClassVar, NamedTuple, NoReturn

from wingbeat.cli.dev_loop.files import FileVersion

EXIT_SECONDS = 3.0
"""After the loop has closed its channel or died, a round has this long to exit."""


class Order(enum.Enum):
    """To a round. It also takes a string, which it prints above its tree."""

    START = enum.auto()
    ABORT = enum.auto()
    PROMPT = enum.auto()
    """The answer to `Prompting`: the loop has released the keyboard."""


class Began(NamedTuple):
    """A round that exits before this message has run none of the user's code, and can be replaced."""


class Loaded(NamedTuple):
    path: Path
    version: FileVersion


class Bundled(NamedTuple):
    versions: dict[Path, FileVersion]
    matches: dict[str, set[Path]]


class Following(NamedTuple):
    run: str
    is_build: bool


class Used(NamedTuple):
    """What the tasks of an observed run have read, in the project and elsewhere."""

    read: list[Path]
    bundled: list[Path]
    complete: bool


class Prompting(NamedTuple):
    """A debugger needs the keyboard, or has finished with it."""

    active: bool


class Failure(NamedTuple):
    """A call that can be debugged."""

    project: str
    domain: str
    run: str
    action: str
    task: str


class Deployed(NamedTuple):
    app: dict[str, str]
    since: dt.datetime
    """Just before the deployment."""
    stop: str
    """The command that stops the app."""


class Ended(NamedTuple):
    succeeded: bool = False
    keeps_source: bool = False
    """Whether the next round should recover the same run as this one did."""
    failure: Failure | None = None
    deployed: Deployed | None = None


class Exited(NamedTuple):
    """Without `Ended`. The code is negative for a signal."""

    code: int


RoundEvent = Began | Loaded | Bundled | Following | Prompting | Used | Ended | Exited


class RoundProcess:
    """A fork that calls `main` with its end of the channel, and never returns to the loop's code. No fork keeps the
    loop's end of any channel, so closing that always reaches the round."""

    _open: ClassVar[set[Connection]] = set()

    def __init__(self, main: Callable[[Connection], None]) -> None:
        self._channel, theirs = Pipe()
        self._open.add(self._channel)
        self._code: int | None = None
        sys.stdout.flush()
        sys.stderr.flush()
        self._pid = os.fork()
        if self._pid == 0:
            for channel in self._open:
                channel.close()
            _run_and_exit(main, theirs)
        theirs.close()

    def fileno(self) -> int:
        return self._channel.fileno()

    def send(self, message: Order | str) -> None:
        with contextlib.suppress(OSError):  # `receive` reports its end.
            self._channel.send(message)

    def receive(self) -> RoundEvent | None:
        """None if there is no message yet."""
        has_exited = self.has_exited()
        with contextlib.suppress(EOFError, OSError):
            if self._channel.poll():
                event: RoundEvent = self._channel.recv()
                return event
            if not has_exited:
                return None
        return Exited(self.join())

    def close(self) -> None:
        """The round detaches from its run, if any, and exits."""
        self._open.discard(self._channel)
        self._channel.close()

    def has_exited(self) -> bool:
        if self._code is None:
            pid, status = os.waitpid(self._pid, os.WNOHANG)
            if pid:
                self._code = os.waitstatus_to_exitcode(status)
        return self._code is not None

    def join(self) -> int:
        """Its exit code. It is killed if it does not exit in time."""
        deadline = time.monotonic() + EXIT_SECONDS
        while not self.has_exited():
            if time.monotonic() > deadline:
                os.kill(self._pid, signal.SIGKILL)
            time.sleep(0.005)
        assert self._code is not None
        return self._code


def _run_and_exit(main: Callable[[Connection], None], channel: Connection) -> NoReturn:
    code = 1
    try:
        try:
            signal.set_wakeup_fd(-1)
            for number in (signal.SIGTERM, signal.SIGHUP, signal.SIGQUIT, signal.SIGTSTP):
                if callable(signal.getsignal(number)):
                    signal.signal(number, signal.SIG_DFL)
            signal.signal(signal.SIGINT, lambda number, frame: None)  # The loop gets it too, and closes the channel.
            main(channel)
            code = 0
        except SystemExit as request:
            if isinstance(request.code, int | None):
                code = request.code or 0
            else:
                print(request.code, file=sys.stderr)
        except Exception:
            traceback.print_exc()
        atexit._run_exitfuncs()
        sys.stdout.flush()
        sys.stderr.flush()
    finally:
        os._exit(code)
