"""An app that requires authentication on Knative, beside the same app without it, on one real node.

The open app's pod is that of every app in 0.5.0, so the ratios show what the guard costs. They also include the
gateway's check of the key, which 0.5.0 had too. The app answers at once, which is the worst case for a proxy. `wrk`
calls the gateway directly, with 16 connections. A wake begins when the app has no pod left. Needs root.
"""

from __future__ import annotations

import json
import os
import re
import shutil
import subprocess
import sys
import tempfile
import time
from pathlib import Path
from typing import Any

from benchmarks.table import Row

ISOLATED = ("unshare", "--net", "--mount", "sh", "-c", 'ip link set lo up && exec "$@"', "sh")
PEER = "the same app, open"
SERVER = """
import asyncio

class Hello(asyncio.Protocol):
    def connection_made(self, transport):
        self.transport = transport

    def data_received(self, data):
        self.transport.write(b"HTTP/1.1 200 OK\\r\\nContent-Length: 2\\r\\n\\r\\n{}" * data.count(b"\\r\\n\\r\\n"))

async def main():
    await (await asyncio.get_running_loop().create_server(Hello, "0.0.0.0", 8080)).serve_forever()

asyncio.run(main())
"""


def wake(back_end: Any, app: Any) -> float:
    app.until(lambda: not back_end.running(app))
    with app.client() as client:
        begin = time.perf_counter()
        client.get("/").raise_for_status()
        return time.perf_counter() - begin


def throughput(back_end: Any, app: Any) -> float:
    headers = ("-H", f"Host: {app.authority}", "-H", f"Authorization: Bearer {back_end.key}")
    url = "http://{}:{}/".format(*back_end.server.app_gateway)
    text = subprocess.check_output(["wrk", "-t1", "-c16", "-d4s", *headers, url], text=True)
    if "Non-2xx" in text:
        raise RuntimeError(text)
    return float(re.findall(r"Requests/sec:\s+([\d.]+)", text)[0])


def on_a_node(root: Path, rounds: int) -> dict[str, list[list[float]]]:
    """For each measure, the values of the protected app and of the open one."""
    sys.path.append("scripts")
    from tests.app_contract.back_ends import App, Knative
    from tests.conformance.cluster import serving, serving_apps
    from tests.support.server import Server

    server = Server(root / "data", root / "home")
    server.programs = root / "programs"
    server.programs.mkdir()
    shutil.copy("tests/app_contract/programs/plain.py", server.programs)
    (server.programs / "plain_server.py").write_text(SERVER)
    found: dict[str, list[list[float]]] = {"wake": [[], []], "throughput": [[], []]}
    with serving(server, server.programs), serving_apps(server) as gateway:
        back_end = Knative(server, gateway, 8443)
        apps = [
            App(back_end, name, replicas=(0, 1), idle=6, requires_auth=name == "closed") for name in ("closed", "open")
        ]
        for app in apps:
            app.deploy()
        for number in range(rounds):
            apps[0].until(lambda: not any(map(back_end.running, apps)))
            for side in (0, 1) if number % 2 else (1, 0):
                found["wake"][side].append(wake(back_end, apps[side]))
                found["throughput"][side].append(throughput(back_end, apps[side]))
    return found


def measure(*, quick: bool) -> tuple[list[Row], list[str]]:
    if os.geteuid() or not shutil.which("wrk"):
        return [], ["NOT RUN: it needs root and wrk"]
    with tempfile.TemporaryDirectory() as folder:
        subprocess.run([*ISOLATED, sys.executable, "-m", __name__, folder, "1" if quick else "5"], check=True)
        found = json.loads(Path(folder, "found.json").read_text())
    return [
        Row("wake from zero", "s", *found["wake"], peer=PEER, target="<= 1.2"),
        Row("requests", "per second", *found["throughput"], peer=PEER, target=">= 0.8"),
    ], []


if __name__ == "__main__":
    Path(sys.argv[1], "found.json").write_text(json.dumps(on_a_node(Path(sys.argv[1]), int(sys.argv[2]))))
