"""A fan-out of small scikit-learn fits in other engines, in turns with our isolated and our reusable tasks.

Each peer lives in a virtual environment of its own, outside of the project: `--install` makes those that are missing,
and a peer without one is said to be NOT RUN. Their servers are not started where they can do without, and what they
keep is kept in SQLite. Each runs in a network namespace with only loopback, because some probe the network.

The method is in README.md.
"""

from __future__ import annotations

import contextlib
import json
import os
import re
import shutil
import signal
import subprocess
import sys
import tempfile
from dataclasses import dataclass, field
from importlib.metadata import version
from pathlib import Path
from typing import Any

from benchmarks.floor import Floor
from benchmarks.libraries import project, rate
from benchmarks.serving import Server, folder
from benchmarks.table import Row
from benchmarks.workloads import WORKLOADS

HOME = Path(os.environ.get("WINGBEAT_PEERS", Path(tempfile.gettempdir()) / "wingbeat-peers"))
PROGRAMS = Path(__file__).parent / "programs"
PACKAGES = {"prefect": "prefect", "dagster": "dagster", "dbos": "dbos", "dask": "distributed", "ray": "ray"}
ISOLATED = ("unshare", "--net", "--map-root-user", "sh", "-c", 'ip link set lo up && exec "$@"', "sh")


@dataclass
class Peer:
    name: str
    kind: str
    text: str
    warm: bool = True
    """Its tasks share processes that were there before."""
    rates: list[float] = field(default_factory=list)
    version: str = ""
    problem: str = ""
    program: str = ""
    """In `programs/`, unless it is `peer_<name>.py`."""
    longest: float = 300.0
    """Seconds that it has for one round."""
    results: list[dict[str, Any]] = field(default_factory=list)
    """What its program printed in each round."""


def peers() -> list[Peer]:
    return [
        Peer("prefect", "coldpool", "Prefect, process pool, started by the run", warm=False),
        Peer("prefect", "process", "Prefect, process pool, already warm"),
        Peer("dagster", "process", "Dagster, process per step, forkserver with preloads", warm=False),
        Peer("dbos", "queue", "DBOS, queued workflows in threads"),
        Peer("dask", "processes", "Dask, warm process per CPU, not durable"),
        Peer("ray", "processes", "Ray, warm process per CPU, not durable"),
    ]


def make_environment(name: str, *packages: str) -> None:
    """An environment with the newest version; none at all when that does not work. `packages` replace the peer's
    own and those of the fits."""
    fits = (f"{each}=={version(each)}" for each in ("pandas", "scikit-learn", "pyarrow"))
    place = HOME / name
    uv = [sys.executable, "-m", "uv"]
    try:
        subprocess.run([*uv, "venv", "-q", "--python", sys.executable, str(place)], check=True)
        # Compiled now, or the first round would measure that.
        into = [*uv, "pip", "install", "-q", "--compile-bytecode", "--python", str(place)]
        subprocess.run([*into, *(packages or (PACKAGES[name], *fits))], check=True)
    except BaseException:
        shutil.rmtree(place, ignore_errors=True)
        raise


def play(peer: Peer, count: int, home: Path, workload: Path) -> None:
    """One round: tasks a second, as the peer's own program has measured them."""
    env = {name: value for name, value in os.environ.items() if name in ("PATH", "LANG", "TMPDIR")}
    env |= {
        "HOME": str(home),
        "PREFECT_HOME": str(home / "prefect"),
        "PREFECT_LOGGING_LEVEL": "ERROR",
        "PREFECT_SERVER_ANALYTICS_ENABLED": "false",
        "PREFECT_SERVER_EPHEMERAL_STARTUP_TIMEOUT_SECONDS": "120",
        "DO_NOT_TRACK": "1",
        "DAGSTER_DISABLE_TELEMETRY": "yes",
        "DAGSTER_HOME": str(home / "dagster"),
        "RAY_USAGE_STATS_ENABLED": "0",
        "PYTHONPATH": f"{PROGRAMS}{os.pathsep}{workload}",
    }
    (home / "dagster").mkdir(exist_ok=True)
    (home / "dagster" / "dagster.yaml").write_text("telemetry:\n  enabled: false\n")
    program = PROGRAMS / (peer.program or f"peer_{peer.name}.py")
    command = [str(HOME / peer.name / "bin" / "python"), str(program), peer.kind, str(count)]
    process = subprocess.Popen(
        [*ISOLATED, *command],
        env=env,
        cwd=home,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
        start_new_session=True,
    )
    try:
        said, _ = process.communicate(timeout=peer.longest)
    except subprocess.TimeoutExpired:
        peer.problem = f"it took more than {peer.longest:g} s for {count} tasks"
        return
    finally:
        # With the servers that it has started.
        with contextlib.suppress(ProcessLookupError):
            os.killpg(process.pid, signal.SIGKILL)
        process.wait()
    found = re.findall(r"^RESULT (\{.*\})$", said, re.MULTILINE)
    if process.returncode != 0 or not found:
        peer.problem = f"it failed:\n{said[-1500:]}"
        return
    result = json.loads(found[-1])
    peer.results.append(result)
    peer.rates.append(count / float(result["seconds"]))
    peer.version = str(result["version"])


def measure(*, quick: bool, install: bool) -> tuple[list[Row], list[str]]:
    chosen = peers()
    for name in PACKAGES:
        if not (HOME / name).exists():
            if install:
                make_environment(name)
            else:
                for peer in chosen:
                    if peer.name == name:
                        peer.problem = "it is not installed; do so with: python -m benchmarks --install peers"
    rounds, count = 1 if quick else 5, 60
    isolated: list[float] = []
    reused: list[float] = []
    floors: list[float] = []
    with folder() as home, Server(home) as server:
        place = project(home, *WORKLOADS["fit"])
        rate(server, place, 4)
        rate(server, place, count, "reused")
        server.flyte_run("remember", "sweep", "remember", "--path", str(home / "launch.json"), cwd=place)
        server.wait_end("remember")
        for _ in range(rounds):
            with Floor(home / "floor", json.loads((home / "launch.json").read_text())) as floor:
                floor.preload("numpy", "pandas", "sklearn.linear_model")
                floors.append(count / floor.run(count))
            rate(server, place, 24)  # Prefect's warm pool gets as many warm-up tasks on two CPUs.
            isolated.append(rate(server, place, count))
            reused.append(rate(server, place, count, "reused"))
            for peer in chosen:
                if not peer.problem:
                    play(peer, count, home, place)
    ran = [peer for peer in chosen if not peer.problem]
    rows = [Row(f"{count} fits, process per task", "tasks/s", isolated, peer.rates, peer.text) for peer in ran]
    rows.append(Row(f"{count} fits, process per task", "tasks/s", isolated, floors, "fork floor"))
    rows += [Row(f"{count} fits, reusable", "tasks/s", reused, peer.rates, peer.text) for peer in ran if peer.warm]
    versions = sorted({f"{peer.name} {peer.version}" for peer in chosen if peer.version})
    notes = [f"versions: {', '.join(versions)}"] if versions else []
    return rows, notes + [f"NOT RUN: {peer.text}: {peer.problem}" for peer in chosen if peer.problem]
