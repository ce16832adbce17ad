"""The statistics of apps as Prometheus metrics."""

from __future__ import annotations

from collections.abc import Iterable

from prometheus_client.core import (
    CounterMetricFamily,
    GaugeMetricFamily,
    HistogramMetricFamily,
    Metric,
    SummaryMetricFamily,
)

from wingbeat.apps.backend import AppId
from wingbeat.apps.recorder import Recorder

BUCKETS_MS = (5, 10, 25, 50, 100, 250, 500, 1000, 2500, 5000, 10_000, 30_000, 60_000)
"""Some of the recorder's bounds."""
LABELS = ("project", "domain", "app", "revision")
_USUAL_CAUSES = {"Crashed": 0, "OutOfMemory": 0}
"""Reported from the start, since `increase` misses the event that creates a series."""


class AppMetrics:
    """A collector over a copy of the counts, so that another thread can render it."""

    def __init__(self, recorder: Recorder) -> None:
        self._totals, self._memory = recorder.totals(), recorder.memory

    def collect(self) -> Iterable[Metric]:
        requests = CounterMetricFamily("wingbeat_app_requests", "Completed requests.", labels=[*LABELS, "code"])
        latency = HistogramMetricFamily("wingbeat_app_latency_seconds", "Time to response headers.", labels=LABELS)
        starts = SummaryMetricFamily("wingbeat_app_cold_start_seconds", "Starts from zero replicas.", labels=LABELS)
        restarts = CounterMetricFamily("wingbeat_app_restarts", "Replicas that failed.", labels=[*LABELS, "cause"])
        memory = GaugeMetricFamily("wingbeat_app_memory_bytes", "Memory of the largest replica.", labels=LABELS)
        for app, revision, counts in self._totals:
            labels = _labels(app, revision)
            for status, count in counts.responses.items():
                requests.add_metric([*labels, str(status)], count)
            if counts.latencies:
                buckets = [
                    (str(bucket / 1000), sum(count for bound, count in counts.latencies.items() if bound <= bucket))
                    for bucket in BUCKETS_MS
                ]
                buckets.append(("+Inf", sum(counts.latencies.values())))
                latency.add_metric(labels, buckets, counts.latency_ms / 1000)
            if revision:
                starts.add_metric(labels, counts.cold_starts, counts.cold_start_seconds)
                for cause, count in (_USUAL_CAUSES | counts.restarts).items():
                    restarts.add_metric([*labels, cause], count)
        for (app, revision), size in self._memory.items():
            memory.add_metric(_labels(app, revision), size)
        return requests, latency, starts, restarts, memory


def _labels(app: AppId, revision: int) -> list[str]:
    return [app.project, app.domain, app.name, str(revision or "unknown")]
