"""`/healthz`, `/readyz` and `/metrics`, for people, scripts and scrapers."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Mapping
from dataclasses import dataclass

from prometheus_client import REGISTRY, CollectorRegistry
from prometheus_client.exposition import CONTENT_TYPE_LATEST, generate_latest

from wingbeat.apps.recorder import Recorder
from wingbeat.auth.rules import PUBLIC, viewer
from wingbeat.server.web.app_metrics import AppMetrics
from wingbeat.server.web.responses import Request, Response, text_response
from wingbeat.server.web.routing import ANY, Mounts, Routes

Check = Callable[[], Awaitable[object]]
"""Raises, with a message for the operator, when the thing that it checks is unusable."""
CHECK_SECONDS = 5.0


@dataclass(frozen=True)
class Health:
    checks: Mapping[str, Check]
    registry: CollectorRegistry
    degraded: Mapping[str, str]
    apps: Recorder | None = None

    async def ready(self, request: Request) -> Response:
        if problems := "".join(await asyncio.gather(*(_run(name, check) for name, check in self.checks.items()))):
            return text_response(problems, 503)
        return text_response("OK\n" + "".join(f"degraded: {name}: {error}\n" for name, error in self.degraded.items()))

    async def metrics(self, request: Request) -> Response:
        """In a thread, because it counts all live actions."""
        text = await asyncio.to_thread(generate_latest, self.registry)
        if self.apps is not None:
            await self.apps.refresh()
            text += await asyncio.to_thread(generate_latest, AppMetrics(self.apps))
        return Response(text, CONTENT_TYPE_LATEST)


HEALTH = Routes[Health]()
HEALTH.raw(ANY, "/healthz", PUBLIC, lambda health, _: text_response("OK\n"))
HEALTH.raw(ANY, "/readyz", PUBLIC, Health.ready)
HEALTH.raw(ANY, "/metrics", viewer(), Health.metrics)


def health_pages(
    checks: Mapping[str, Check],
    registry: CollectorRegistry = REGISTRY,
    degraded: Mapping[str, str] | None = None,
    apps: Recorder | None = None,
) -> Mounts:
    """`checks` decide readiness. `degraded` has the current errors of shared dependencies, which are only shown."""
    return HEALTH.bind(Health(checks, registry, {} if degraded is None else degraded, apps))


async def _run(name: str, check: Check) -> str:
    try:
        await asyncio.wait_for(check(), CHECK_SECONDS)
    except TimeoutError:
        return f"{name}: no response within {CHECK_SECONDS:g} s\n"
    except Exception as error:
        return f"{name}: {error}\n"
    return ""
