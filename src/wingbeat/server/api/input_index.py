"""Short forms of the inputs of a run's actions, which label the rows of a fan-out and are searched.

Creating an action does no work for this. Its inputs are read from the storage when its row is first shown or its run
is first searched, and their summary stays in the database until the run's data is pruned.
"""

from __future__ import annotations

import asyncio
import contextlib
import datetime as dt
import hashlib
import json
import re
from collections.abc import Iterator, Sequence
from decimal import Decimal
from functools import partial
from itertools import chain, islice
from typing import Any, TypedDict

from flyteidl2.task.common_pb2 import Inputs
from google.protobuf.message import DecodeError
from pydantic import TypeAdapter

from wingbeat.concurrency.pacing import batches
from wingbeat.control.masking.messages import MessageMask
from wingbeat.control.masking.runs import RunMasks
from wingbeat.control.rpc.errors import InvalidRequest
from wingbeat.database import Connection, Database, DatabaseUnavailable
from wingbeat.plugins.common.mask import NO_MASK
from wingbeat.resources import RunId
from wingbeat.server.api import literals
from wingbeat.server.api.query import InputSearchQuery, InputsQuery
from wingbeat.server.api.stored_values import read_small_objects
from wingbeat.settings.quantities import parse_seconds
from wingbeat.storage import Storage

MAX_ACTIONS = 100
MAX_FIELDS = 32
MAX_VALUE, KEPT_ENDS = 250, 100
MAX_MATCHES = 5000
READS_PER_SEARCH = 2000
ROWS_PER_WRITE = 250

_RUN = "org = ? AND project = ? AND domain = ? AND run = ?"
# PostgreSQL's statistics take a new run to have one action. Joins and lookups per row would then be quadratic.
_CHILDREN = f"actions WHERE {_RUN} AND parent <> '' AND input_uri <> ''"
_UNREAD = f"SELECT name FROM {_CHILDREN} EXCEPT SELECT name FROM input_summaries WHERE {_RUN}"

Summaries = dict[str, dict[str, str]]


class InputMatches(TypedDict):
    """Repeat the request while `unread` actions remain. `truncated` says that more actions match."""

    actions: list[str]
    unread: int
    truncated: bool


async def summaries(db: Database, storage: Storage, masks: RunMasks, query: InputsQuery) -> Summaries:
    run, names = (*query.scope, query.action_id.run), query.actions.split(",")
    if len(names) > MAX_ACTIONS:
        raise InvalidRequest(f"the request names {len(names)} actions; ask for at most {MAX_ACTIONS} at a time")
    known = await _by_name(db, f"summary FROM input_summaries WHERE {_RUN}", run, names)
    new = await _read(db, storage, masks, run, [name for name in names if name not in known])
    with contextlib.suppress(DatabaseUnavailable):  # Labels also work on a full disk.
        await _store(db, run, new)
    return {name: dict(re.findall(r"\n([^=]*)=(.*)", summary)) for name, summary in (known | new).items()}


async def search(db: Database, storage: Storage, masks: RunMasks, query: InputSearchQuery) -> InputMatches:
    run = (*query.scope, query.action_id.run)
    batch = f"SELECT name, COUNT(*) OVER () FROM ({_UNREAD}) AS unread LIMIT {READS_PER_SEARCH}"
    unread = await db.read(lambda c: c.query(batch, run * 2))
    await _store(db, run, await _read(db, storage, masks, run, [name for name, _ in unread]))
    terms, conditions, values = list(_terms(query.search)), "", [*run]
    for term in terms:
        choices = ["instr(folded, ?) > 0"] * len(term)
        values += term
        if len(term) == 1 < len(terms):  # A row's label starts with its task, as in `shard i=7`.
            choices.append(f"name IN (SELECT name FROM {_CHILDREN} AND instr(lower(display_name), ?) > 0)")
            values += [*run, *term]
        conditions += f" AND ({' OR '.join(choices)})"
    sql = f"SELECT name FROM input_summaries WHERE {_RUN}{conditions} ORDER BY name LIMIT {MAX_MATCHES + 1}"
    found = await db.read(lambda c: c.query(sql, values))
    return {
        "actions": [name for (name,) in found[:MAX_MATCHES]],
        "unread": unread[0][1] - len(unread) if unread else 0,
        "truncated": len(found) > MAX_MATCHES,
    }


def _terms(text: str) -> Iterator[tuple[str, ...]]:
    """For each term, the texts of which a summary must contain one. `i=7` must not find `i=70`."""
    for term in re.split(r"\s+(?=[\w.]+=)", text.strip()):
        if pair := re.fullmatch(r"([\w.]+)\s*=\s*(.+)", term):
            lines = {f"{pair[1]}={_shorten(value)}".casefold() for value in _spellings(pair[2])}
            # An input, a field of one, or a partition in a path.
            yield tuple(form.format(line) for line in lines for form in ("\n{}\n", ".{}\n", "/{}/"))
        else:
            yield (term.casefold(),)


def _spellings(value: str) -> Iterator[str]:
    """The ways in which a summary may show a value that a user typed."""
    yield value
    if quoted := re.fullmatch(r"""(["'])(.+)\1""", value):
        yield quoted[2]
    with contextlib.suppress(ValueError, ArithmeticError):
        if Decimal(value) == Decimal(str(number := float(value))):  # Not an integer that a float would round.
            yield from (str(number), str(number).removesuffix(".0"))
        return
    with contextlib.suppress(ValueError, OverflowError):
        time = dt.datetime.fromisoformat(value)
        yield (time.astimezone(dt.UTC) if time.tzinfo else time).replace(tzinfo=None).isoformat() + "Z"
    with contextlib.suppress(ValueError, OverflowError):
        yield literals.duration_text(round(_seconds(value) * 10**6) * 1000)
        yield str(_seconds(value)).removesuffix(".0") + "s"  # In the summaries that release 0.2 stored.


def _seconds(duration: str) -> float:
    """Of `1h30m`, `PT1H30M` or `1:30:00`. Raises ValueError."""
    try:
        return float(parse_seconds(duration))
    except ValueError:
        return TypeAdapter(dt.timedelta).validate_python(duration).total_seconds()


async def _by_name(db: Database, source: str, run: Sequence[str], names: list[str]) -> dict[str, str]:
    sql = f"SELECT name, {source} AND name IN ({', '.join('?' * len(names))})"
    return dict(await db.read(lambda c: c.query(sql, (*run, *names)))) if names else {}


async def _store(db: Database, run: Sequence[str], new: dict[str, str]) -> None:
    """In short writes, between which the engine gets its turn."""

    def insert(batch: list[tuple[str, str, str]], c: Connection) -> None:
        if c.query(f"SELECT 1 FROM actions WHERE {_RUN} AND parent = ''", run):  # It may have been pruned meanwhile.
            c.execute(
                "INSERT INTO input_summaries (org, project, domain, run, name, summary, folded) "
                "SELECT ?, ?, ?, ?, batch.* "
                f"FROM (VALUES {', '.join(['(?, ?, ?)'] * len(batch))}) AS batch WHERE TRUE ON CONFLICT DO NOTHING",
                (*run, *chain.from_iterable(batch)),
            )

    pending = ((name, summary, summary.casefold()) for name, summary in new.items())
    while batch := list(islice(pending, ROWS_PER_WRITE)):
        await db.write(partial(insert, batch))


async def _read(
    db: Database, storage: Storage, masks: RunMasks, run: Sequence[str], names: list[str]
) -> dict[str, str]:
    """Summaries by action; empty for inputs that will never be readable. Raises StorageUnavailable."""
    uris = await _by_name(db, f"input_uri FROM {_CHILDREN}", run, names)
    secrets = await masks.of(RunId(*run)) if uris else NO_MASK
    mask = MessageMask(secrets, storage.base_uri) if secrets else None
    found = dict.fromkeys(uris, "")

    def summarize(some: list[str], stored: dict[str, bytes]) -> None:
        for name in some:
            with contextlib.suppress(KeyError, DecodeError, ValueError):
                found[name] = _summarize(stored[uris[name]], mask)

    for some in batches(uris):
        await asyncio.to_thread(summarize, some, await read_small_objects(storage, [uris[name] for name in some]))
    return found


def _summarize(data: bytes, mask: MessageMask | None) -> str:
    """It is stored in the database, so it has no secret."""
    stored = Inputs.FromString(data)
    inputs = []
    for named in islice((mask.message(stored) if mask else stored).literals, MAX_FIELDS):
        value = literals.plain(named.value)
        if literals.kind_of(named.value) in ("file", "folder", "data frame"):
            value = value.rstrip("/").rpartition("/")[2]
        inputs.append(list(islice(_fields(named.name, value), MAX_FIELDS)))
    inputs.sort(key=len)  # A large shared configuration must not crowd out the index beside it.
    return "".join(islice((f"\n{line}" for lines in inputs for line in lines), MAX_FIELDS)) + "\n"


def _fields(name: str, value: Any) -> Iterator[str]:
    """Dataclasses and dictionaries are flattened, because often only one of their fields differs."""
    if isinstance(value, dict) and value:
        for key, member in value.items():
            yield from _fields(f"{name}.{key}", member)
    else:
        text = json.dumps(value, ensure_ascii=False) if isinstance(value, list) or value == "" else str(value)
        yield f"{_shorten(name).replace('=', '_')}={_shorten(text)}"


def _shorten(text: str) -> str:
    """A digest replaces the middle of a long text, so that different texts stay different. PostgreSQL has no NUL."""
    text = text.replace("\n", " ").replace("\0", "\ufffd")
    if len(text) <= MAX_VALUE:
        return text
    digest = hashlib.sha256(text.casefold().encode()).hexdigest()[:12]
    return f"{text[:KEPT_ENDS]}…{digest}…{text[-KEPT_ENDS:]}"
