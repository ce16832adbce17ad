"""Figures for `/metrics` that no single module owns: what the engine and the machine have in hand right now.

Read when they are asked for, so keeping them costs nothing.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterable

from prometheus_client import Gauge
from prometheus_client.core import CounterMetricFamily, GaugeMetricFamily, Metric
from prometheus_client.registry import CollectorRegistry

from wingbeat.engine import Controller
from wingbeat.server.web.application import Application

DISK_FREE = Gauge("wingbeat_disk_free_bytes", "Free space on the disk of a folder.", ["folder"])


class Figures:
    """A collector over one server."""

    def __init__(self, controller: Controller | Callable[[], Controller], application: Application) -> None:
        """A function gives the current controller of a server that replaces it."""
        self._current = controller if callable(controller) else lambda: controller
        self._application = application

    def collect(self) -> Iterable[Metric]:
        controller = self._current()
        phases = Counter(
            next((c.reason for c in action.status.conditions if c.type == "Progressing"), "New")
            for action in controller.live_actions()
        )
        actions = GaugeMetricFamily("wingbeat_actions_live", "Actions that are not finished.", labels=["state"])
        for phase, count in phases.items():
            actions.add_metric([phase], count)
        yield actions
        yield GaugeMetricFamily(
            "wingbeat_engine_queue_depth", "Actions queued for a reconcile.", value=controller.queue_depth
        )
        yield CounterMetricFamily("wingbeat_reconciles", "Reconciles since start-up.", value=controller.reconciles)
        yield GaugeMetricFamily(
            "wingbeat_requests_in_flight", "Requests and streams in flight.", value=self._application.in_flight
        )


def publish(
    controller: Controller | Callable[[], Controller], application: Application, registry: CollectorRegistry
) -> None:
    """Have `registry` serve the figures of this server."""
    registry.register(Figures(controller, application))
