"""A minimal batch system, in place of a real one: each job is a detached process with a folder of its own."""

import contextlib
import fcntl
import os
import signal
import subprocess
from collections.abc import Mapping, Sequence
from pathlib import Path

WRAPPER = 'echo $$ >../pid; "$@" >../log 2>&1 </dev/null; echo $? >../exit'
READ_BYTES = 1 << 20


class BatchJob:
    def __init__(self, folder: Path) -> None:
        self.folder = folder

    def submit(self, argv: Sequence[str], env: Mapping[str, str]) -> None:
        work = self.folder / "work"
        work.mkdir(mode=0o700, parents=True)
        with (self.folder / "lock").open("w") as lock:
            fcntl.flock(lock, fcntl.LOCK_EX)  # The job inherits it, and holds it until it ends.
            command = ["/bin/sh", "-c", WRAPPER, "job", *argv]
            subprocess.Popen(command, cwd=work, env=env, stdin=lock, start_new_session=True)

    def running(self) -> bool:
        try:
            with (self.folder / "lock").open() as lock:
                fcntl.flock(lock, fcntl.LOCK_SH | fcntl.LOCK_NB)
        except OSError as error:
            return isinstance(error, BlockingIOError)
        return False

    def number(self, name: str) -> int | None:
        """Its `pid` or its `exit` code, once that is known."""
        with contextlib.suppress(OSError, ValueError):
            return int((self.folder / name).read_text())
        return None

    def output(self, offset: int) -> bytes:
        with contextlib.suppress(FileNotFoundError), (self.folder / "log").open("rb") as log:
            log.seek(offset)
            return log.read(READ_BYTES)
        return b""

    def kill(self) -> None:
        if self.running() and (pid := self.number("pid")):
            with contextlib.suppress(ProcessLookupError):
                os.killpg(pid, signal.SIGKILL)
