"""A team server with sandboxes beside one with host isolation, in alternating rounds.

It measures fan-outs, and the wake of a FastAPI app.
"""

from __future__ import annotations

import shutil
import statistics
import subprocess
import time
import urllib.request
from pathlib import Path

from benchmarks import workloads
from benchmarks.auth import log_in
from benchmarks.libraries import TITLES, project, rate
from benchmarks.serving import PROGRAMS, Server, folder
from benchmarks.table import Row

WAKES = 3
"""Per round."""


def serve(server: Server) -> None:
    place = server.home / "app"
    place.mkdir()
    shutil.copy(PROGRAMS / "sleepy.py", place)
    command = [server.flyte, "--config", server.data / "flyte.yaml", "serve", "sleepy.py", "app"]
    subprocess.run(command, env=server.env, cwd=place, check=True, capture_output=True)


def wake(server: Server) -> float:
    """Milliseconds from a request to the response of the app, once it has scaled to zero."""
    while any((server.data / "attempts").glob("app.*")):
        time.sleep(0.1)
    time.sleep(0.3)
    port = (server.data / "apps-internal-port").read_text().strip()
    begin = time.monotonic()
    urllib.request.urlopen(f"http://127.0.0.1:{port}/_app/default/development/sleepy/", timeout=60).read()
    return (time.monotonic() - begin) * 1000


def started(home: Path, isolation: str) -> Server:
    shared = ("--share", f"{home}:rw") if isolation == "sandbox" else ()  # The parent task writes its time there.
    return Server(home, "--auth", "--isolation", isolation, *shared)


def measure(*, quick: bool) -> tuple[list[Row], list[str]]:
    count, rounds = (30, 2) if quick else (100, 5)
    rows = []
    with folder() as one, folder() as other, started(one, "sandbox") as sandbox, started(other, "host") as host:
        servers = (sandbox, host)
        order = [server for number in range(rounds) for server in (servers if number % 2 else servers[::-1])]
        for server in servers:
            log_in(server)
        for name in ("empty", "fit"):
            places = {server: project(server.home, *workloads.WORKLOADS[name]) for server in servers}
            rates: dict[Server, list[float]] = {server: [] for server in servers}
            for server in servers:
                rate(server, places[server], 8)
            for server in order:
                rates[server].append(rate(server, places[server], count))
            title = f"{count} tasks, {TITLES.get(name, name)}"
            rows.append(Row(title, "tasks/s", rates[sandbox], rates[host], "--isolation host", ">= 0.75"))
        times: dict[Server, list[float]] = {server: [] for server in servers}
        for server in servers:
            serve(server)
            wake(server)
        for server in order:
            times[server].append(statistics.median(wake(server) for _ in range(WAKES)))
    rows.append(Row("request to an app at zero", "ms", times[sandbox], times[host], "--isolation host", "<= 1.3"))
    return rows, ["Both servers use `--auth` and a storage folder. The libraries are preloaded."]
