"""Services that all replicas share, such as the bucket and the API server.

Their failure must not fail readiness, which would take every replica out of its Service at once. They are probed in
the background, and reported as a metric, in the log and below the `OK` of `/readyz`.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable

import structlog
from prometheus_client import Gauge

log = structlog.get_logger("wingbeat.server")

UP = Gauge("wingbeat_dependency_up", "1 if the last probe of a shared dependency succeeded.", ["dependency"])

PROBE_SECONDS = 10.0
INTERVAL = 15.0

Probe = Callable[[], Awaitable[object]]


class Dependencies:
    def __init__(self) -> None:
        self.problems: dict[str, str] = {}
        """The last error of each dependency that is down."""

    async def watch(self, name: str, probe: Probe, interval: float = INTERVAL) -> None:
        """Probe until cancelled: every `interval` seconds, and at least every INTERVAL while it fails."""
        while True:
            problem = ""
            try:
                async with asyncio.timeout(PROBE_SECONDS):
                    await probe()
            except TimeoutError:
                problem = f"no response within {PROBE_SECONDS:g} s"
            except Exception as error:
                problem = str(error) or type(error).__name__
            self._record(name, problem)
            await asyncio.sleep(min(interval, INTERVAL) if problem else interval)

    def _record(self, name: str, problem: str) -> None:
        UP.labels(name).set(not problem)
        if problem:
            if name not in self.problems:
                log.error("dependency is down", dependency=name, error=problem)
            self.problems[name] = problem
        elif self.problems.pop(name, ""):
            log.info("dependency is back", dependency=name)
