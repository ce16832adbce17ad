"""`wingbeat serve`: the whole back end, on a Kubernetes cluster."""

from __future__ import annotations

from typing import Any

import click

from wingbeat.cli.cluster import checking, cluster_settings
from wingbeat.cli.options import setting_options


@click.command()
@setting_options(command="serve")
def serve(**values: Any) -> None:
    """Serve the flyte CLI and SDK, and run tasks as pods of a Kubernetes cluster."""
    with cluster_settings(values, "serve") as settings:
        from wingbeat.apps.settings import Addresses
        from wingbeat.server.kubernetes.serving import ClusterServer
        from wingbeat.server.runtime import run_until_told

        with checking("--apps-url"):
            Addresses.below(settings.apps_url)
        run_until_told(ClusterServer(settings).run)
