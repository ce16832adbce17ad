"""What the journal costs a first launch, beside 0.3.0; and how a replay grows with its length.

Both versions are installed from wheels and take turns. A replay is timed from the import of the task's module, so it
includes reading the journal and listing the children.

Each round takes the medians of 40 runs, 16 chains of 20 warm steps and 8 chains of 20 traces. For a replay, a
parent that makes sequential calls is killed.
"""

from __future__ import annotations

import contextlib
import json
import time
from collections import defaultdict
from pathlib import Path
from statistics import median

from benchmarks.released import REPOSITORY, install_wheel, wheel_installation
from benchmarks.serving import Server, folder
from benchmarks.steps import chain, create, deploy, run
from benchmarks.table import Row

BASELINE = "0.3.0"
"""The last release without the journal."""
ROUNDS, STEPS = 5, 20
TURNS = {"task": 40, "reusable": 16, "trace": 8}
"""In each round. They are short, because the speed of a shared machine changes within seconds."""
OPTIONS = ("--max-system-failures", "10")


def sample(server: Server, kind: str, home: Path) -> float:
    """Milliseconds for a run of one task, or for a step of a chain."""
    if kind != "task":
        return float(chain(server, kind, STEPS, home / "chain.json")["seconds"]) / STEPS * 1000
    begin = time.monotonic()
    run(server, "chain.isolated", i=0)
    return (time.monotonic() - begin) * 1000


def one_round(servers: dict[str, Server], kind: str, turns: int, home: Path) -> dict[str, float]:
    samples: dict[str, list[float]] = defaultdict(list)
    for turn in range(turns):
        for name in sorted(servers, reverse=bool(turn % 2)):
            samples[name].append(sample(servers[name], kind, home))
    return {name: median(values) for name, values in samples.items()}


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
    rounds, lengths = (1, (20, 200)) if quick else (ROUNDS, (1000, 10_000))
    found: dict[tuple[str, object], list[float]] = defaultdict(list)
    with folder() as home, contextlib.ExitStack() as stack:
        servers = {}
        for name, programs in (("ours", install_wheel(REPOSITORY, home)), ("old", wheel_installation(BASELINE))):
            (home / name).mkdir()
            servers[name] = server = stack.enter_context(Server(home / name, *OPTIONS, programs=programs))
            deploy(server, "chain.py")
        for kind, turns in TURNS.items():
            one_round(servers, kind, 2, home)
            for _ in range(rounds):
                for name, value in one_round(servers, kind, turns, home).items():
                    found[kind, name].append(value)
        deploy(servers["ours"], "replayed.py")
        for count in lengths:
            create(servers["ours"], "replayed.main", n=count, path=str(home / f"{count}.json"))
            per_call(count, home / f"{count}.json")
        for _ in range(rounds):
            for count in lengths:
                (home / f"{count}.json").unlink()
                found["replay", count].append(per_call(count, home / f"{count}.json"))

    def beside(what: str, kind: str, target: str = "") -> Row:
        return Row(what, "ms", found[kind, "ours"], found[kind, "old"], BASELINE, target)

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
