"""The owner's requests to a FastAPI app with `requires_auth`, under plain `wingbeat up`, beside 0.5.0.

That release checked nothing there. Both are installed from their wheels, and take turns in the order ABBA.
"""

from __future__ import annotations

import contextlib
import re
import shutil
import statistics
import subprocess

from benchmarks.released import wheel_installation
from benchmarks.serving import PROGRAMS, Server, folder
from benchmarks.table import Row

PEER = "0.5.0"
HOST = "notes-default-development.localhost"
LOADS = {
    "by host name": ("/", "-H", f"Host: {HOST}"),
    "by path": ("/_app/default/development/notes/",),
    "a connection for each request": ("/", "-H", f"Host: {HOST}", "-H", "Connection: close"),
    "responses of 1 MB": ("/large", "-H", f"Host: {HOST}"),
}


def requests_per_second(server: Server, seconds: int, path: str, *options: str) -> float:
    url = f"http://127.0.0.1:{(server.data / 'apps-port').read_text().strip()}{path}"
    text = subprocess.check_output(["wrk", "-t1", "-c16", f"-d{seconds}s", *options, url], text=True)
    if "Non-2xx" in text or "Socket errors" in text:
        raise RuntimeError(text)
    return float(re.findall(r"Requests/sec:\s+([\d.]+)", text)[0])


def measure(*, quick: bool) -> tuple[list[Row], list[str]]:
    if shutil.which("wrk") is None:
        return [], ["NOT RUN: wrk must be installed"]
    seconds, rounds = (1, 1) if quick else (2, 5)
    with contextlib.ExitStack() as stack:

        def serving(release: str) -> Server:
            server = stack.enter_context(Server(stack.enter_context(folder()), programs=wheel_installation(release)))
            shutil.copy(PROGRAMS / "notes.py", server.home)
            command = [server.flyte, "--config", server.data / "flyte.yaml", "serve", "notes.py", "env"]
            subprocess.run(command, cwd=server.home, env=server.env, check=True, capture_output=True)
            requests_per_second(server, 1, *LOADS["by host name"])
            return server

        ours, theirs = serving("HEAD"), serving(PEER)
        rows = []
        for name, load in LOADS.items():
            found: dict[Server, list[float]] = {ours: [], theirs: []}
            for _ in range(rounds):
                a, b, c, d = (requests_per_second(each, seconds, *load) for each in (ours, theirs, theirs, ours))
                found[ours].append(statistics.fmean((a, d)))
                found[theirs].append(statistics.fmean((b, c)))
            rows.append(Row(name, "requests/s", found[ours], found[theirs], PEER, ">= 0.9"))
    return rows, ["16 clients, one replica, no key; measures the last commit"]
