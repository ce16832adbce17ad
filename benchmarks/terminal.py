"""The terminal: from an edit to its result, what following costs a large run, and how soon `--help` answers.

`wingbeat run` of an edited `hello.py` on a terminal is compared with `flyte run --local`. The recorded duration of
a followed run of 10,000 reusable actions is compared with that of the same run whose phase is polled once a second.
`wingbeat --help` is compared with `--version`.
"""

from __future__ import annotations

import json
import os
import pty
import subprocess
import time
from collections.abc import Callable
from pathlib import Path

from benchmarks.serving import BIN, PROGRAMS, Server, folder
from benchmarks.table import Row

HELLO = Path(__file__).parents[1] / "examples" / "hello.py"
Measure = Callable[[], float]


def timed(server: Server, cwd: Path, *command: str) -> float:
    """Seconds until the command exits, on a terminal of 80 columns."""
    env = {**server.env, "WINGBEAT_DATA_DIR": str(server.data), "TERM": "xterm", "COLUMNS": "80", "LANG": "C.UTF-8"}
    ours, theirs = pty.openpty()
    begin, printed = time.monotonic(), b""
    process = subprocess.Popen([BIN / command[0], *command[1:]], env=env, cwd=cwd, stdout=theirs, stderr=theirs)
    os.close(theirs)
    try:
        while data := os.read(ours, 65536):
            printed = (printed + data)[-3000:]
    except OSError:  # The command has closed the terminal.
        pass
    finally:
        os.close(ours)
    if process.wait():
        raise RuntimeError(f"{' '.join(command)} ended with {process.returncode}:\n{printed.decode(errors='replace')}")
    return time.monotonic() - begin


def alternating(rounds: int, ours: Measure, theirs: Measure) -> tuple[list[float], list[float]]:
    """Each goes first in every other round."""
    found: dict[Measure, list[float]] = {ours: [], theirs: []}
    for number in range(rounds):
        for each in (theirs, ours) if number % 2 else (ours, theirs):
            found[each].append(each())
    return found[ours], found[theirs]


def after_an_edit(server: Server, *command: str) -> float:
    project = server.home / "project"
    project.mkdir(exist_ok=True)
    (project / "hello.py").write_text(f"{HELLO.read_text()}\nEDITED = {time.time_ns()}\n")
    return timed(server, project, *command, "hello.py", "main")


def large_run(width: int, size: int, *, followed: bool) -> float:
    """Seconds that the run took by its own record, on a new server."""
    with folder() as home, Server(home) as server:
        for name, shape in (("warm", (2, 10)), ("large", (width, size))):
            inputs = ("--width", str(shape[0]), "--size", str(shape[1]), "--at_once", "10")
            if followed:
                timed(server, PROGRAMS, "wingbeat", "run", "--name", name, "nested.py", "root", *inputs)
            else:
                server.flyte_run(name, "nested", "root", *inputs)
                while server.phase(name) in ("QUEUED", "WAITING_FOR_RESOURCES", "INITIALIZING", "RUNNING"):
                    time.sleep(1)
        status = server.root_action("large")["status"]
        if server.phase("large") != "SUCCEEDED":
            raise RuntimeError(f"the large run did not succeed: {json.dumps(status)}")
        return int(status["durationMs"]) / 1000


def measure(*, quick: bool) -> tuple[list[Row], list[str]]:
    rounds, width, size = (1, 2, 50) if quick else (5, 20, 500)
    with folder() as home, Server(home) as server:
        server.wait_zygote()
        edits = (
            lambda: after_an_edit(server, "wingbeat", "run"),
            lambda: after_an_edit(server, "flyte", "run", "--local"),
        )
        alternating(1, *edits)
        edit = alternating(rounds, *edits)
        start = alternating(
            rounds,
            lambda: timed(server, home, "wingbeat", "--help"),
            lambda: timed(server, home, "wingbeat", "--version"),
        )
    large = alternating(
        rounds, lambda: large_run(width, size, followed=True), lambda: large_run(width, size, followed=False)
    )
    return [
        Row("from an edit to the result of hello.py", "s", *edit, "flyte run --local", "ratio <= 1.25"),
        Row(f"a followed run of {width * size:,} actions", "s", *large, "the same run, not followed", "ratio <= 1.1"),
        Row("wingbeat --help", "s", *start, "wingbeat --version", "ratio <= 2"),
    ], []
