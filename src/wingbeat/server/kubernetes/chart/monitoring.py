"""Scraping and alert rules, for the Prometheus Operator."""

from __future__ import annotations

from typing import Any

from wingbeat.server.kubernetes.chart.common import LABELS, MONITORING, NAME, let, resource
from wingbeat.server.kubernetes.chart.template import NAMESPACE, When, call, text, value

ALERTS = (
    # Name, severity, duration, expression, summary. %s selects this installation.
    ("NoLeader", "critical", "2m", "absent(wingbeat_leader{%s} == 1)", "No replica is reconciling actions."),
    ("LeaseLost", "critical", "1m", "wingbeat_lease_foreign{%s} == 1", "Flyte's executor holds the leader lease."),
    (
        "SecondExecutor",
        "critical",
        "0m",
        "wingbeat_foreign_writers{%s} > 0",
        "Another executor writes our TaskActions.",
    ),
    (
        "DependencyDown",
        "critical",
        "2m",
        "wingbeat_dependency_up{%s} == 0",
        "The bucket or the API server is unavailable; the dependency label says which.",
    ),
    ("ReplicaDown", "warning", "5m", "up{%s} == 0", "A replica does not answer."),
    ("Backlog", "warning", "10m", "wingbeat_engine_queue_depth{%s} > 1000", "The engine is falling behind."),
    (
        "LoopCrashing",
        "warning",
        "0m",
        "increase(wingbeat_loop_failures_total{%s}[10m]) > 3",
        "A background loop keeps crashing.",
    ),
    (
        "RpcErrors",
        "warning",
        "10m",
        'sum by (job) (rate(wingbeat_rpc_requests_total{%s,code=~"internal|unavailable"}[5m])) > 0.1',
        "RPCs are failing with server errors.",
    ),
    (
        "LogsLost",
        "warning",
        "0m",
        'increase(wingbeat_log_archive_total{%s,outcome="failed"}[30m]) > 0',
        "Pod logs could not be archived.",
    ),
    (
        "CertificateExpiring",
        "warning",
        "10m",
        "wingbeat_certificate_expiry_seconds{%s} < 21 * 86400",
        "The TLS certificate expires within three weeks.",
    ),
    (
        "TicksLost",
        "warning",
        "0m",
        # increase() would not see the ticks of an outage, which a new replica counts before its first scrape.
        'wingbeat_trigger_ticks_total{%s,outcome=~"missed|failed"} > 0 unless '
        "wingbeat_trigger_ticks_total == last_over_time(wingbeat_trigger_ticks_total[5m] offset 30m)",
        "A trigger did not start its run; `wingbeat triggers` shows why.",
    ),
)


def monitoring() -> list[Any]:
    job = let("job", text('job="%s/%s"', NAMESPACE, NAME))  # as the operator names a PodMonitor's job
    rules = [
        {
            "alert": f"Wingbeat{name}",
            "expr": text(expression, job),
            "for": duration,
            "labels": {"severity": severity, "namespace": NAMESPACE},
            "annotations": {"summary": summary},
        }
        for name, severity, duration, expression, summary in ALERTS
    ]
    specs = {
        "PodMonitor": {"selector": {"matchLabels": LABELS}, "podMetricsEndpoints": [{"port": "health"}]},
        "PrometheusRule": {"groups": [{"name": "wingbeat", "rules": rules}]},
    }
    metadata = {"labels": call("merge", call("dict", "app", NAME), value("monitoring.labels"))}
    return [
        When(MONITORING, resource("monitoring.coreos.com/v1", kind, metadata, spec=spec))
        for kind, spec in specs.items()
    ]
