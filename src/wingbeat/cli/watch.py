"""`wingbeat watch`."""

from __future__ import annotations

from typing import Any

import click

from wingbeat.cli.following.connection import Connection, Run, run_options
from wingbeat.cli.following.session import Session, json_option
from wingbeat.cli.server import NotFound


@click.command()
@click.argument("name", metavar="RUN")
@run_options
@json_option
def watch(name: str, as_json: bool, **values: Any) -> None:
    """Follow a run from its first line, and end with its result, as `wingbeat run` does."""
    run = Run(Connection(values), name)
    try:
        run.get("progress", limit=1)
    except NotFound:
        raise run.missing() from None
    session = Session(as_json=as_json)
    with session.detachable():
        session.end(run, session.follow(run))
