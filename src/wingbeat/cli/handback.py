"""`wingbeat handback`."""

from __future__ import annotations

from typing import Any

import click

from wingbeat.cli.cluster import check_packages, with_client
from wingbeat.cli.errors import CliError
from wingbeat.cli.options import setting_options, settings_of
from wingbeat.cli.terminal import echo


@click.command()
@setting_options("namespace", "kubeconfig", "context", command="controller")
def handback(**values: Any) -> None:
    """Return the lease to Flyte's executor, once the controller has stopped."""
    settings = settings_of(values, "controller", partial=True)
    check_packages()
    from wingbeat.server.kubernetes.handback import NotHandedBack, hand_back

    try:
        with_client(settings, lambda client: hand_back(client, settings.namespace, echo))
    except NotHandedBack as error:
        raise CliError(str(error), f"kubectl get lease,pods -n {settings.namespace}") from None
