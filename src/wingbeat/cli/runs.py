"""`wingbeat runs`."""

from __future__ import annotations

import datetime as dt
import json
import shutil
import sys
from typing import Any
from urllib.parse import urlencode

import click

from wingbeat.cli.following.connection import Connection, run_options
from wingbeat.cli.options import output_option
from wingbeat.cli.tables import table, zoned_time
from wingbeat.cli.terminal import echo, unstyled
from wingbeat.sdk.following.tree import words_for
from wingbeat.server.console.words import PHASE_BY_WORD, short, span_words

MIN_NOTE, MAX_NOTE = 8, 60


@click.command()
@run_options
@click.option("--phase", type=click.Choice([word for word in PHASE_BY_WORD if word != "unknown"]), help="Only these.")
@click.option("--search", default="", metavar="TEXT", help="Part of a run's name, task, user or error, or LABEL=VALUE.")
@click.option("--limit", type=click.IntRange(1, 5000), default=20, metavar="N", help="How many runs to list.")
@output_option
def runs(phase: str | None, search: str, limit: int, output: str, **values: Any) -> None:
    """List runs, newest first."""
    connection = Connection(values)
    query = {"project": connection.project, "domain": connection.domain, "phase": phase or "", "search": search}
    page = connection.server.get(f"/wingbeat/v1/runs?{urlencode({**query, 'limit': limit})}")
    if output == "json":
        echo(json.dumps(page["runs"], indent=2))
    elif not page["runs"]:
        echo(connection.server.none_found("matching runs" if phase or search else "runs"))
    else:
        head, rows = ["RUN", "TASK", "PHASE", "STARTED", "DURATION", "NOTE"], [[*_row(run)] for run in page["runs"]]
        if any(run.get("scheduled") for run in page["runs"]):
            head.insert(3, "SCHEDULED FOR")
            for row, run in zip(rows, page["runs"], strict=True):
                row.insert(3, zoned_time(run["scheduled"], run.get("zone")))
        if sys.stdout.isatty():
            used = max(map(len, unstyled(table(head[:-1], [row[:-1] for row in rows])).splitlines()))
            room = max(shutil.get_terminal_size().columns - used - 2, MIN_NOTE)
            rows = [[*row[:-1], short(row[-1], room)] for row in rows]
        echo(table(head, rows))
        if page["more"]:
            echo(f"There are older runs; raise --limit from {limit} to see them.", err=True)


def _row(run: dict[str, Any]) -> tuple[str, ...]:
    created, now = dt.datetime.fromisoformat(run["created"]), dt.datetime.now(dt.UTC)
    ended = dt.datetime.fromisoformat(run["ended"]) if run["ended"] else now
    return (
        run["run"],
        run["task"],
        "needs a signal" if run.get("paused") else words_for(run["phase"]),
        f"{span_words((now - created).total_seconds())} ago",
        span_words((ended - created).total_seconds()),
        short(run["note"], MAX_NOTE),
    )
