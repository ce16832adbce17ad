"""What the journal costs a first launch, beside the last release; and how a replay grows with its length.

Both versions are installed from wheels and take turns. A replay is timed from the import of the task's module, so it
includes reading the journal and listing the children.
"""

from __future__ import annotations

import contextlib
import json
import time
from collections import defaultdict
from pathlib import Path
from statistics import median

from benchmarks.released import LAST_RELEASE, REPOSITORY, install_wheel, wheel_installation
from benchmarks.serving import Server, folder
from benchmarks.steps import chain, create, deploy, run
from benchmarks.table import Row

ROUNDS = 5
OPTIONS = ("--max-system-failures", "10")


def without_children(server: Server, count: int) -> float:
    """Milliseconds for a run of one task."""
    times = []
    for _ in range(count):
        begin = time.monotonic()
        run(server, "chain.isolated", i=0)
        times.append(time.monotonic() - begin)
    return median(times) * 1000


def per_call(count: int, path: Path) -> float:
    """Milliseconds, of the launch that is in progress."""
    deadline = time.monotonic() + 60 + count / 5
    while not path.exists():
        if time.monotonic() > deadline:
            raise RuntimeError(f"a launch with {count} calls did not finish")
        time.sleep(0.2)
    result = json.loads(path.read_text())
    if result["value"] != count:
        raise RuntimeError(f"a replay of {count} calls counted {result['value']}")
    return float(result["seconds"]) / count * 1000


def measure(*, quick: bool) -> tuple[list[Row], list[str]]:
    rounds, runs, steps, lengths = (1, 5, 50, (20, 200)) if quick else (ROUNDS, 40, 300, (1000, 10_000))
    found: dict[tuple[str, object], list[float]] = defaultdict(list)
    with folder() as home, contextlib.ExitStack() as stack:
        servers = {}
        for name, programs in (("ours", install_wheel(REPOSITORY, home)), ("old", wheel_installation(LAST_RELEASE))):
            (home / name).mkdir()
            servers[name] = server = stack.enter_context(Server(home / name, *OPTIONS, programs=programs))
            deploy(server, "chain.py")
            chain(server, "reusable", steps, home / "chain.json")
            without_children(server, 5)
        for number in range(rounds):
            for name in sorted(servers, reverse=bool(number % 2)):
                found["task", name].append(without_children(servers[name], runs))
                for kind in ("reusable", "trace"):
                    seconds = chain(servers[name], kind, steps, home / "chain.json")["seconds"]
                    found[kind, name].append(seconds / steps * 1000)
        deploy(servers["ours"], "replayed.py")
        for count in lengths:
            create(servers["ours"], "replayed.main", n=count, path=str(home / f"{count}.json"))
            per_call(count, home / f"{count}.json")
        for _ in range(rounds):
            for count in lengths:
                (home / f"{count}.json").unlink()
                found["replay", count].append(per_call(count, home / f"{count}.json"))

    def beside(what: str, kind: str, target: str = "") -> Row:
        return Row(what, "ms", found[kind, "ours"], found[kind, "old"], LAST_RELEASE, target)

    short, long = lengths
    return [
        beside("a run of one task without children", "task", "<= 1"),
        beside("a step in a warm worker", "reusable", "<= 1.05"),
        beside("a step that is a trace", "trace"),
        Row(
            f"a replay of {long:,} calls, for each",
            "ms",
            found["replay", long],
            found["replay", short],
            f"a replay of {short:,}",
            "<= 1.5",
        ),
    ], []
