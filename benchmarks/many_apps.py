"""What idle apps cost a server: a deployment, a wake, memory and CPU, with many of them beside ten.

Each app is the smallest server that Python can start, so that its own start hides nothing. Both servers run at once and
take turns. The wake is that of the app that has been idle the longest, whose routes Envoy has to load first.
"""

from __future__ import annotations

import asyncio
import sys
import time
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from typing import Any

from benchmarks.processes import at_rest
from benchmarks.serving import Server, folder, free_port
from benchmarks.table import Row
from benchmarks.wake import answer

SERVER = """
import socket
listener = socket.create_server(("", 8080))
while True:
    with listener.accept()[0] as connection:
        if connection.recv(65536):
            connection.sendall(b"HTTP/1.1 200 OK\\r\\nContent-Length: 0\\r\\nConnection: close\\r\\n\\r\\n")
"""
AT_ONCE = 100
"""Concurrent deployments share one update of the routes."""


class Apps:
    """A server's apps, numbered from 0."""

    def __init__(self, server: Server, port: int) -> None:
        self.server, self._port, self._count = server, port, 0
        self._wakes = 0

    def _create(self, number: int) -> int:
        spec = {
            "container": {"command": [sys.executable, "-IS", "-c", SERVER], "ports": [{"containerPort": 8080}]},
            "securityContext": {"allowAnonymous": True},
            "autoscaling": {"replicas": {"min": 0, "max": 1}, "scaledownPeriod": "1s"},
        }
        request = {"app": {"metadata": {"id": _id(number)}, "spec": spec}}
        self.server.another_client().ask("flyteidl2.app.AppService/Create", request)
        return number

    def _wait(self, number: int, condition: Callable[[dict[str, Any]], bool], pause: float) -> None:
        end = time.monotonic() + 600
        while not condition(app := self.server.ask("wingbeat/apps/show", _id(number))):
            if app["state"] == "failed" or time.monotonic() > end:
                raise RuntimeError(f"{app}\n{self.server.log_tail()}")
            time.sleep(pause)

    def _idle(self, number: int) -> None:
        self._wait(number, lambda app: app["state"] == "idle", 0.2)

    def fill(self, count: int) -> None:
        with ThreadPoolExecutor(AT_ONCE) as threads:
            for first in range(0, count, AT_ONCE):
                for number in threads.map(self._create, range(first, min(first + AT_ONCE, count))):
                    self._wait(number, lambda app: bool(app["serving"]), 0.2)
        self._count = count
        for number in range(count):
            self._idle(number)

    def deploy_and_wake(self) -> tuple[float, float]:
        """Milliseconds to deploy one more app, and to wake an old one."""
        begin = time.monotonic()
        self._wait(number := self._create(self._count), lambda app: bool(app["serving"]), 0.005)
        deployed = time.monotonic() - begin
        self._count += 1
        self._idle(number)
        number = self._wakes
        self._wakes += 1
        begin = time.monotonic()
        if not asyncio.run(answer(self._port, f"app{number}-default-development.localhost")):
            raise RuntimeError(f"app{number} did not answer\n{self.server.log_tail()}")
        woken = time.monotonic() - begin
        self._idle(number)
        return deployed * 1000, woken * 1000


def _id(number: int) -> dict[str, str]:
    return {"project": "default", "domain": "development", "name": f"app{number}"}


def measure(*, quick: bool, sizes: Sequence[int]) -> tuple[list[Row], list[str]]:
    few, many = sizes or (10, 50 if quick else 1000)
    ports = free_port(), free_port()
    with (
        folder() as one,
        folder() as other,
        Server(one, "--apps-port", str(ports[0])) as large,
        Server(other, "--apps-port", str(ports[1])) as small,
    ):
        sides = Apps(large, ports[0]), Apps(small, ports[1])
        for side, count in zip(sides, (many, few), strict=True):
            side.fill(count)
        rounds = [
            [(*side.deploy_and_wake(), *at_rest(side.server.pid, 10, after=2)) for side in sides]
            for _ in range(1 if quick else 5)
        ]
    measures = (
        ("a deployment", "ms", "<= 1.5"),
        ("a wake", "ms", "<= 1.5"),
        ("memory of the server, Envoy and a zygote", "MiB", "< 500 MiB"),
        ("CPU at rest", "% of a core", "< 2 %"),
    )
    return [
        Row(
            f"{many:,} apps: {what}",
            unit,
            *([each[side][at] for each in rounds] for side in (0, 1)),
            f"{few} apps",
            aim,
        )
        for at, (what, unit, aim) in enumerate(measures)
    ], []
