"""`wingbeat resume`."""

from __future__ import annotations

from typing import Any

import click

from wingbeat.cli.pausing import change, target_options


@click.command()
@target_options
def resume(**values: Any) -> None:
    """Lift the pause of a run, a queue or the whole server."""
    change("resume", values)
