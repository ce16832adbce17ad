"""`wingbeat serve`: the whole back end, on a Kubernetes cluster."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import rich_click as click

from wingbeat.cli.cluster import checking, cluster_options, on_cluster, option


@click.command()
@cluster_options
@option("--host", default="127.0.0.1", show_default=True, help="Address to listen on.")
@option(
    "--allow-remote/--no-allow-remote",
    default=False,
    help="Accept remote clients. There is no authentication: any client can run code.",
)
@option("--allow-host", multiple=True, metavar="NAME", help="Additional host names to accept in the Host header.")
@option("--port", default=8090, show_default=True, help="Port for all traffic except uploads and downloads.")
@option("--data-dir", type=click.Path(path_type=Path), required=True, help="Folder for keys and the SQLite database.")
@option("--database", default="", metavar="URL", help="PostgreSQL URL. Default: an SQLite file in the data folder.")
@option(
    "--database-actions/--no-database-actions",
    default=False,
    help="Store TaskActions in the database too. Default: as custom resources in the cluster.",
)
@option("--data-port", default=8091, show_default=True, help="Port for uploads and downloads by clients.")
@option(
    "--data-endpoint",
    default="",
    metavar="URL",
    help="URL of the data port, as seen from clients. Default: the endpoint's host.",
)
@option(
    "--apps-url",
    default="",
    metavar="URL",
    help="Base URL for apps; each app gets a subdomain. Default: the URL that Knative assigns.",
)
@option("--deliveries", default="", metavar="NAME=URL,...", help="Named notification targets, as in `wingbeat up`.")
@option("--mail-server", default="", metavar="URL", help="SMTP server for run notifications, as in `wingbeat up`.")
@option("--mail-from", default="", metavar="ADDRESS", help="Sender address of notification emails.")
def serve(**values: Any) -> None:
    """Serve the flyte CLI and SDK, and run tasks as pods of a Kubernetes cluster."""
    from wingbeat.server.config.quantities import parse_deliveries, parse_mail_server, split_links

    with checking("--deliveries"):
        values["deliveries"] = parse_deliveries(split_links(values["deliveries"]))
    with checking("--mail-server"):
        parse_mail_server(values["mail_server"])
    with on_cluster(values) as fields:
        from wingbeat.apps.settings import Addresses
        from wingbeat.server.kubernetes.cluster import run_until_told
        from wingbeat.server.kubernetes.serving import ServeSettings
        from wingbeat.server.kubernetes.serving import serve as run

        with checking("--apps-url"):
            Addresses.below(fields["apps_url"])
        settings = ServeSettings(**fields)
        run_until_told(lambda stop: run(settings, stop=stop))
