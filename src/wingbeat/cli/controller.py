"""`wingbeat controller`: the engine alone, on a Kubernetes cluster."""

from __future__ import annotations

from typing import Any

import rich_click as click

from wingbeat.cli.cluster import cluster_options, on_cluster, option


@click.command()
@cluster_options
@option("--host", default="0.0.0.0", show_default=True, help="Listen address for /healthz, /readyz and /metrics.")
@option("--port", default=8081, show_default=True, help="Port for /healthz, /readyz and /metrics.")
@option("--events", default="", metavar="URL", help="URL of Flyte's events service. Default: --endpoint.")
@option("--cache", default="", metavar="URL", help="URL of Flyte's cache service. Default: --endpoint.")
@option("--cluster", default="", help="Name of this cluster in the control plane.")
def controller(events: str, cache: str, cluster: str, **values: Any) -> None:
    """Reconcile the TaskActions of a Kubernetes cluster, replacing Flyte's executor."""
    with on_cluster(values) as fields:
        from wingbeat.server.kubernetes.cluster import ClusterSettings, run_controller, run_until_told

        settings = ClusterSettings(**fields)
        addresses = {"events": events or settings.endpoint, "cache": cache or settings.endpoint}
        run_until_told(lambda stop: run_controller(settings, **addresses, cluster=cluster, stop=stop))
