"""What a recovery needs to know about a run besides its actions. Facts are only added, and are pruned with the run."""

from __future__ import annotations

import enum

from msgspec.structs import astuple

from wingbeat.database.protocol import Connection
from wingbeat.resources import ROOT_ACTION, RunId


class Fact(enum.StrEnum):
    """Each kind maps names to sets of values."""

    SECRET = "secret"
    """From a secret to keyed digests of the values that it had. They never leave the server."""
    SECRET_SCOPE = "secret-scope"
    """From a secret to the scopes that it was found in, as PROJECT/DOMAIN."""
    SERVER_VARIABLE = "server-variable"
    """From a variable that the server's settings give to every task to keyed digests of its values."""
    STARTED_RUN = "started-run"
    """From an action to the runs that it started, as PROJECT/DOMAIN/RUN. The name is empty if the action is unknown."""
    PLANNED = "planned"
    """From the name of a task to how many of its calls the plan expected to be reused and to run, as REUSED,RUN."""
    ASKS_AGAIN = "asks-again"
    """The actions whose replay hooks repeat a question if a trace runs before its answer. The value is empty."""
    DEBUGGED = "debugged"
    """The actions in whose process a debugger has run a command. The value is empty."""


RunFacts = dict[tuple[str, str], set[str]]
"""By kind and name."""


def add_fact(c: Connection, run: RunId, kind: Fact, name: str, value: str) -> None:
    """Does nothing if the run has no record."""
    c.execute(
        "INSERT INTO run_facts (org, project, domain, run, kind, name, value) "
        "SELECT org, project, domain, run, ?, ?, ? FROM actions "
        "WHERE org = ? AND project = ? AND domain = ? AND run = ? AND name = ? ON CONFLICT DO NOTHING",
        (kind.value, name, value, *astuple(run), ROOT_ACTION),
    )


def facts_of(c: Connection, run: RunId, kind: Fact) -> dict[str, set[str]]:
    sql = "SELECT name, value FROM run_facts WHERE org = ? AND project = ? AND domain = ? AND run = ? AND kind = ?"
    found: dict[str, set[str]] = {}
    for name, value in c.query(sql, (*astuple(run), kind.value)):
        found.setdefault(name, set()).add(value)
    return found


def all_facts(c: Connection, run: RunId) -> RunFacts:
    """Those that results depend on."""
    sql = (
        "SELECT kind, name, value FROM run_facts WHERE org = ? AND project = ? AND domain = ? AND run = ? AND kind <> ?"
    )
    found: RunFacts = {}
    for kind, name, value in c.query(sql, (*astuple(run), Fact.PLANNED.value)):
        found.setdefault((kind, name), set()).add(value)
    return found
