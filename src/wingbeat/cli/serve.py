"""`wingbeat serve`: the whole back end, on a Kubernetes cluster."""

from __future__ import annotations

from typing import Any
from urllib.parse import urlsplit

import click

from wingbeat.cli.cluster import checking, cluster_settings
from wingbeat.cli.errors import EXIT_USAGE, CliError, command
from wingbeat.cli.options import setting_options
from wingbeat.cli.start_errors import ClusterCommand


class _ServeCommand(ClusterCommand):
    """`wingbeat serve app.py env` means the SDK's command, whatever options come with it."""

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        words = list(args)
        try:
            return super().parse_args(ctx, args)
        except click.UsageError:
            if not any(word.endswith(".py") for word in words):
                raise
        message = "`wingbeat serve` runs the server of a Kubernetes cluster; apps are served by `flyte serve`"
        raise CliError(message, command("flyte", "serve", *words), EXIT_USAGE)


@click.command(cls=_ServeCommand)
@setting_options(command="serve")
def serve(**values: Any) -> None:
    """Serve the flyte CLI and SDK, and run tasks as pods of a Kubernetes cluster."""
    with cluster_settings(values, "serve") as settings:
        from wingbeat.apps.settings import Addresses
        from wingbeat.server.kubernetes.serving import ClusterServer
        from wingbeat.server.runtime import run_until_told

        with checking("--apps-url"):
            Addresses.below(settings.apps_url)
        if settings.apps_gateway_port and not settings.apps_url:
            raise click.UsageError("--apps-gateway-port needs --apps-url, such as https://apps.example.com")
        if settings.apps_gateway_port and settings.apps_auth == "on" and not settings.apps_guard_image:
            raise click.UsageError("--apps-gateway-port needs --apps-guard-image, the name of Wingbeat's own image")
        if settings.apps_tls_secret and not (settings.apps_gateway_port and settings.apps_url.startswith("https:")):
            raise click.UsageError("--apps-tls-secret needs --apps-gateway-port, and an --apps-url with https://")
        with checking("--apps-upstream"):
            if settings.apps_upstream and not urlsplit(f"//{settings.apps_upstream}").port:
                raise ValueError(f"{settings.apps_upstream!r} is not HOST:PORT")
        run_until_told(ClusterServer(settings).run)
