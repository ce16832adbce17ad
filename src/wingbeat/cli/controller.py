"""`wingbeat controller`: the engine alone, on a Kubernetes cluster."""

from __future__ import annotations

from typing import Any

import click

from wingbeat.cli.cluster import cluster_settings
from wingbeat.cli.options import setting_options
from wingbeat.cli.start_errors import ClusterCommand


@click.command(cls=ClusterCommand)
@setting_options(command="controller")
def controller(**values: Any) -> None:
    """Reconcile the TaskActions of a Kubernetes cluster, replacing Flyte's executor."""
    with cluster_settings(values, "controller") as settings:
        from wingbeat.server.kubernetes.serving import ControllerServer
        from wingbeat.server.runtime import run_until_told

        run_until_told(ControllerServer(settings).run)
