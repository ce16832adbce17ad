"""A protected app and a task's pod on Kubernetes, beside the last release. Each side has a cluster of its own,
installed by its own guides, in a network namespace. Needs root and `wrk`.

The app answers at once, which is the worst case for a proxy. `wrk` calls its public address with a key, on 16
connections. A wake begins when the app has no pod left. A pod's time is that of a child task that does nothing, as its
parent sees it.
"""

from __future__ import annotations

import contextlib
import itertools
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

from tests.compatibility.releases import LAST_RELEASE

from benchmarks.table import Row

ISOLATED = ("unshare", "--net", "--mount", "sh", "-c", 'ip link set lo up && exec "$@"', "sh")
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
TASKS = """
import time
import flyte

env = flyte.TaskEnvironment("pods")

@env.task
async def nothing(number: int) -> int:
    return number

@env.task
async def main() -> float:
    begin = time.perf_counter()
    for number in range(3):
        await nothing(number)
    return (time.perf_counter() - begin) / 3
"""


class Side:
    """One installation, with its app. Each public method is a measure, or prepares one."""

    def __init__(self, server: Any) -> None:
        from tests.app_contract.back_ends import App, Knative
        from tests.guides.knative import KOURIER

        server.programs = server.home / "programs"
        server.programs.mkdir()
        shutil.copy("tests/app_contract/programs/plain.py", server.programs)
        (server.programs / "plain_server.py").write_text(SERVER)
        (server.programs / "pods.py").write_text(TASKS)
        self._server, self._back_end = server, Knative(server, KOURIER)
        self._app = App(self._back_end, "closed", replicas=(0, 1), idle=6)
        self._app.deploy()

    def pod(self) -> float:
        return float(self._server.go("pods", "main", timeout=400)["outputs"][0])

    def asleep(self) -> None:
        self._app.until(lambda: not self._back_end.running(self._app))

    def wake(self) -> float:
        with self._app.client() as client:
            begin = time.perf_counter()
            client.get("/").raise_for_status()
            return time.perf_counter() - begin

    def throughput(self) -> float:
        command = ["wrk", "-t1", "-c16", "-d4s", "-H", f"Authorization: Bearer {self._back_end.key}", self._app.url]
        text = subprocess.check_output(command, text=True)
        if "Non-2xx" in text:
            raise RuntimeError(text)
        return float(re.findall(r"Requests/sec:\s+([\d.]+)", text)[0])


def serve(root: Path, *, released: bool) -> None:
    """Answers each line of its input, which names a method of `Side`, with a line of JSON."""
    answers, sys.stdout = os.fdopen(os.dup(1), "w"), sys.stderr
    os.dup2(2, 1)
    sys.path.append("scripts")
    from tests.guides.installed import installed

    with installed(root, apps=True, released=released) as server:
        side = Side(server)
        for line in sys.stdin:
            print(json.dumps(getattr(side, line.strip())()), file=answers, flush=True)


def ask(side: subprocess.Popen[str], method: str) -> Any:
    assert side.stdin and side.stdout
    print(method, file=side.stdin, flush=True)
    return json.loads(side.stdout.readline())


def measure(*, quick: bool) -> tuple[list[Row], list[str]]:
    if os.geteuid() or not shutil.which("wrk"):
        return [], ["NOT RUN: it needs root and wrk"]
    found: dict[str, list[list[float]]] = {name: [[], []] for name in ("pod", "wake", "throughput")}
    with contextlib.ExitStack() as stack:
        sides = []
        for version in ("current", "released"):
            folder = stack.enter_context(tempfile.TemporaryDirectory())
            Path(folder).chmod(0o711)  # PostgreSQL runs as a user of its own.
            command = [*ISOLATED, sys.executable, "-m", __name__, folder, version]
            env = os.environ | {"TMPDIR": folder, "AWS_METADATA_ENDPOINT": "http://127.0.0.1:9"}
            process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True, env=env)
            sides.append(stack.enter_context(process))
        for side in sides:
            ask(side, "pod")
        for number in range(1 if quick else 5):
            order = (0, 1) if number % 2 else (1, 0)
            for index in order:
                found["pod"][index].append(ask(sides[index], "pod"))
            for side in sides:
                ask(side, "asleep")
            for index, name in itertools.product(order, ("wake", "throughput")):
                found[name][index].append(ask(sides[index], name))
    return [
        Row("wake from zero", "s", *found["wake"], peer=LAST_RELEASE, target="<= 1.2"),
        Row("requests", "per second", *found["throughput"], peer=LAST_RELEASE, target=">= 0.8"),
        Row("a task's pod", "s", *found["pod"], peer=LAST_RELEASE, target="<= 1"),
    ], []


if __name__ == "__main__":
    serve(Path(sys.argv[1]), released=sys.argv[2] == "released")
