"""`wingbeat results`."""

from __future__ import annotations

import csv
import datetime as dt
import io
import json
import math
from collections import Counter
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field
from typing import Any
from urllib.parse import quote, urlencode

import click

from wingbeat.cli.errors import CliError
from wingbeat.cli.following.connection import Connection, run_options
from wingbeat.cli.server import Json
from wingbeat.cli.tables import table
from wingbeat.cli.terminal import echo
from wingbeat.common.text import safe
from wingbeat.resources import ROOT_ACTION
from wingbeat.server.api.words import short, span_words

MAX_ROWS, ROWS_PER_REQUEST = 1_000_000, 2000
MAX_CELL, MAX_EDIT = 40, 100
_FIRST, _LAST = ("run", "phase", "started", "duration"), ("commit", "edit", "omitted")
_NEVER_FOLDED = ("run", "started", "duration")
_FORMULA_STARTS = ("=", "+", "-", "@")


@dataclass
class _Results:
    """The pages that were read so far. `constant` has the columns that each of them reported as constant."""

    task: str = ""
    rows: list[tuple[str, dict[str, Json]]] = field(default_factory=list)
    """The action's name, and its cells by column."""
    keys: dict[str, None] = field(default_factory=dict)
    constant: set[str] = field(default_factory=set)
    has_more_rows: bool = False
    has_more_columns: bool = False

    def add(self, page: Json) -> None:
        keys = [column["key"] for column in page["columns"]]
        constant = {column["key"] for column in page["columns"] if column["constant"]}
        self.constant = self.constant & constant if self.rows else constant
        self.keys |= dict.fromkeys(keys)
        for row in page["rows"]:
            self.rows.append((row["action"], {key: cell for key, cell in zip(keys, row["cells"], strict=True) if cell}))
        self.task, self.has_more_rows = page["task"], bool(page["token"])
        self.has_more_columns |= bool(page["more_columns"])

    def columns(self) -> list[str]:
        values = [key for side in ("input.", "output.") for key in self.keys if key.startswith(side)]
        return [key for key in (*_FIRST, *values, *_LAST) if key in self.keys]


@click.command()
@click.argument("task")
@click.option("--sort", default="", metavar="COLUMN", help="Sort by a column, lowest first. Default: newest first.")
@click.option("--desc", is_flag=True, help="With --sort, highest first.")
@click.option("--where", multiple=True, metavar="CONDITION", help="Such as 'lr<0.01'. Operators: = != < <= > >= ~")
@click.option("--limit", type=click.IntRange(1, MAX_ROWS), default=20, metavar="N", help="How many calls to list.")
@click.option("--output", "-o", type=click.Choice(["text", "json", "csv"]), default="text", help="Output format.")
@run_options
def results(task: str, sort: str, desc: bool, where: tuple[str, ...], limit: int, output: str, **values: Any) -> None:
    """List the calls of a task across runs, with their inputs and outputs.

    TASK is ENVIRONMENT.FUNCTION, or the function's name if that is unique. Text output lists the columns that never
    differ below the table. JSON and CSV have all columns, with durations in seconds."""
    connection = Connection(values)
    query = {"task": task, "sort": sort, "order": "desc" if desc else "", "where": " ".join(where)}
    found = _fetch(connection, query, limit)
    if output == "json":
        echo(json.dumps([_json_row(action, cells) for action, cells in found.rows], indent=2))
    elif output == "csv":
        echo(_csv(found), nl=False)
    elif found.rows:
        echo("\n".join(_text(found)))
    else:
        echo(connection.server.none_found(f"{'matching' if where else 'finished'} calls of {found.task}"))
    if found.has_more_rows:
        echo(f"There are more calls; raise --limit from {limit} to see them.", err=True)
    if found.has_more_columns:
        echo("These calls have too many columns, so the rarest are left out; select fewer with --where.", err=True)


def _fetch(connection: Connection, query: Mapping[str, str], limit: int) -> _Results:
    path = f"/wingbeat/v1/{quote(connection.project, safe='')}/{quote(connection.domain, safe='')}/results"

    def read(token: str, wanted: int) -> Json:
        paging = {"token": token, "limit": min(wanted, ROWS_PER_REQUEST)}
        return connection.server.get(f"{path}?{urlencode({**query, **paging})}")

    page = read("", limit)
    # The best result may be among the unread calls. A map that is running can add them faster than they are read.
    unread = math.inf
    while 0 < page["unread"] < unread:
        unread, page = page["unread"], read("", limit)
    if page["unread"]:
        echo(f"{page['unread']:,} calls that have just ended are not in the table yet.", err=True)
    if others := page["other_tasks"]:
        message = f"{page['task']} has no finished call in {connection.project}/{connection.domain}"
        raise CliError(f"{message}; these tasks have: {', '.join(others)}", "")
    found = _Results()
    found.add(page)
    while page["token"] and len(found.rows) < limit:
        found.add(page := read(page["token"], limit - len(found.rows)))
    return found


def _value(cell: Json) -> Any:
    """JSON has no NaN and no infinity, so those are text."""
    match cell["kind"]:
        case "number" if cell["number"] is not None:
            return json.loads(cell["text"])
        case "boolean":
            return bool(cell["number"])
        case "duration" if "P" not in cell["text"]:  # A model's ISO 8601 text stays as it is.
            return cell["number"]
        case "none" if cell["text"] == "None":
            return None
    return cell["text"]


def _json_row(action: str, cells: Mapping[str, Json]) -> dict[str, Any]:
    return {"run": cells["run"]["text"], "action": action} | {key: _value(cell) for key, cell in cells.items()}


def _csv(found: _Results) -> str:
    text = io.StringIO()
    head = ["run", "action", *found.columns()[1:]]
    writer = csv.DictWriter(text, head, quoting=csv.QUOTE_NONNUMERIC, lineterminator="\n")
    writer.writeheader()
    for action, cells in found.rows:
        fields = {key: _inert(cell["text"]) if cell["kind"] == "text" else _value(cell) for key, cell in cells.items()}
        writer.writerow({"action": _inert(action), **fields})
    return text.getvalue()


def _inert(text: str) -> str:
    """A spreadsheet takes a field that starts with an apostrophe as text, and not as a formula."""
    text = safe(text, multiline=True)
    return f"'{text}" if text.lstrip().startswith(_FORMULA_STARTS) else text


def _text(found: _Results) -> Iterator[str]:
    columns = found.columns()
    names = {key: key.partition(".")[2] or key for key in columns}
    uses = Counter(names.values())
    labels = {key: name if uses[name] == 1 else key for key, name in names.items()}
    folded = [key for key in columns if key in found.constant and key not in _NEVER_FOLDED and len(found.rows) > 1]
    shown = [key for key in columns if key not in folded]
    rows = [[_shown(key, cells.get(key), action) for key in shown] for action, cells in found.rows]
    yield table([labels[key] if "." in key else key.upper() for key in shown], rows)
    if folded:
        same = {key: cell for _, cells in found.rows for key, cell in cells.items()}
        yield safe("Same in all calls: " + ", ".join(f"{labels[key]}={_shown(key, same[key], '')}" for key in folded))


def _shown(key: str, cell: Json, action: str) -> str:
    if cell is None:
        return "-"
    match key:
        case "run":
            return str(cell["text"]) if action == ROOT_ACTION else f"{cell['text']}/{action}"
        case "started":
            return f"{span_words(dt.datetime.now(dt.UTC).timestamp() - cell['number'])} ago"
        case "duration":
            return span_words(cell["number"])
    return short(cell["text"].replace("\n", " "), MAX_EDIT if key in _LAST else MAX_CELL)
