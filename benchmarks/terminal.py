"""The terminal: from an edit to its result, and how soon `--help` answers.

Each edit changes the body of `square` in `hello.py`, so all four tasks run, and the result is checked. The file imports
no library, pandas at its top, or scikit-learn in that body. `wingbeat run` is measured in the CPU time of the command,
the server and all tasks, and `wingbeat dev` from the save to the printed result. Both alternate with `flyte run
--local`, after an unmeasured round. Each edit waits until all processes are idle, as they are while a person types.
`wingbeat --help` is compared with `--version`.
"""

from __future__ import annotations

import itertools
import os
import pty
import re
import subprocess
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import NamedTuple

from benchmarks.processes import tree_cpu_seconds
from benchmarks.serving import Server, folder
from benchmarks.table import Row

HELLO = Path(__file__).parents[1] / "examples" / "hello.py"
Measure = Callable[[], float]
LOCAL = "flyte run --local"
WARM_UP = 1
WAITING = b"Waiting for a save"
_CODES = re.compile(rb"\x1b\[[0-?]*[@-~]")


class Variant(NamedTuple):
    name: str
    at_top: str
    in_body: str
    run_target: str


VARIANTS = (
    Variant("no library", "", "", "ratio <= 1.6"),
    Variant("pandas at the top", "import pandas\n", "", "ratio <= 1.2"),
    Variant("scikit-learn in the body", "", "    import sklearn.linear_model\n", "ratio <= 1.2"),
)


@contextmanager
def on_terminal(
    server: Server, cwd: Path, *command: str, kind: str = "xterm"
) -> Iterator[tuple[subprocess.Popen[bytes], int]]:
    """The command's process, and our end of its terminal of 80 columns."""
    env = {**server.env, "WINGBEAT_DATA_DIR": str(server.data), "TERM": kind, "COLUMNS": "80", "LANG": "C.UTF-8"}
    env["PATH"] = os.defpath  # With our development tools on it, the SDK would also run Ruff.
    ours, theirs = pty.openpty()
    words = [server.programs / command[0], *command[1:]]
    process = subprocess.Popen(words, env=env, cwd=cwd, stdin=theirs, stdout=theirs, stderr=theirs)
    os.close(theirs)
    try:
        yield process, ours
    finally:
        process.terminate()
        process.wait()
        os.close(ours)


def read(terminal: int, until: bytes | None = None) -> str:
    """The end of what is printed up to that text, or until the command closes the terminal."""
    printed = b""
    try:
        while not (until and until in printed) and (data := os.read(terminal, 65536)):
            printed = printed[-6000:] + data
    except OSError:  # The command has closed the terminal.
        pass
    return plain_text(printed)


def plain_text(printed: bytes) -> str:
    return _CODES.sub(b"", printed).decode(errors="replace")


def timed(server: Server, cwd: Path, *command: str, expected: str = "") -> float:
    """Seconds until the command exits."""
    begin = time.monotonic()
    with on_terminal(server, cwd, *command) as (process, terminal):
        printed = read(terminal)
        if process.wait() or expected not in printed:
            raise RuntimeError(f"{' '.join(command)} ended with {process.returncode}:\n{printed}")
        return time.monotonic() - begin


def alternating(rounds: int, ours: Measure, theirs: Measure) -> tuple[list[float], list[float]]:
    """Each goes first in every other round."""
    found: dict[Measure, list[float]] = {ours: [], theirs: []}
    for number in range(rounds):
        for each in (theirs, ours) if number % 2 else (ours, theirs):
            found[each].append(each())
    return found[ours], found[theirs]


def cpu_when_idle() -> float:
    """The CPU seconds of this process and of all that it has started, once they no longer rise."""
    before = tree_cpu_seconds(os.getpid())
    while True:
        time.sleep(0.5)
        now = tree_cpu_seconds(os.getpid())
        if now - before < 0.025:
            return now
        before = now


class Project:
    """A folder with one variant of `hello.py`. No two edits give the same code."""

    _edits = itertools.count(1)

    def __init__(self, server: Server, variant: Variant, name: str) -> None:
        self._server, self._variant, self.path = server, variant, server.home / name
        self.path.mkdir()

    def edit(self) -> str:
        """Returns what the workflow must print."""
        number = next(self._edits)
        source = HELLO.read_text().replace("import flyte\n", f"import flyte\n{self._variant.at_top}")
        source = source.replace("    return x * x", f"{self._variant.in_body}    return x * x + {number}")
        (self.path / "hello.py").write_text(source)
        return f"in sum {5 + 3 * number}"

    def command(self, *words: str) -> tuple[float, float]:
        """The wait and the CPU seconds."""
        before = cpu_when_idle()
        wait = timed(self._server, self.path, *words, "hello.py", "main", expected=self.edit())
        return wait, cpu_when_idle() - before

    def save(self, terminal: int) -> float:
        """Seconds until the `wingbeat dev` on that terminal has printed the result."""
        cpu_when_idle()
        begin, expected = time.monotonic(), self.edit()
        if expected not in (printed := read(terminal, WAITING)):
            raise RuntimeError(f"wingbeat dev did not print {expected!r}:\n{printed}")
        return time.monotonic() - begin


def edit_rows(server: Server, variant: Variant, rounds: int) -> tuple[Row, Row]:
    plain, watched = (Project(server, variant, f"{variant.name} {use}") for use in ("plain", "watched"))
    run = Row(f"`wingbeat run`, {variant.name}", "s of CPU", [], [], LOCAL, variant.run_target)
    dev = Row(f"`wingbeat dev`, {variant.name}", "s", [], [], LOCAL, "ratio <= 0.7")

    def ours() -> None:
        run.ours.append(plain.command("wingbeat", "run")[1])
        dev.ours.append(watched.save(terminal))

    def theirs() -> None:
        wait, cpu = plain.command(*LOCAL.split())
        dev.theirs.append(wait)
        run.theirs.append(cpu)

    watched.edit()
    with on_terminal(server, watched.path, "wingbeat", "dev", "hello.py", "main") as (_, terminal):
        read(terminal, WAITING)
        for number in range(WARM_UP + rounds):
            for each in (theirs, ours) if number % 2 else (ours, theirs):
                each()
    for values in (run.ours, run.theirs, dev.ours, dev.theirs):
        del values[:WARM_UP]
    return run, dev


def measure(*, quick: bool) -> tuple[list[Row], list[str]]:
    rounds = 1 if quick else 5
    with folder() as home, Server(home) as server:
        server.wait_zygote()
        runs, devs = zip(*(edit_rows(server, variant, rounds) for variant in VARIANTS), strict=True)
        start = alternating(
            rounds,
            lambda: timed(server, home, "wingbeat", "--help"),
            lambda: timed(server, home, "wingbeat", "--version"),
        )
    return [*devs, *runs, Row("`wingbeat --help`", "s", *start, "wingbeat --version", "ratio <= 2")], []
