"""What `wingbeat run` and `watch` follow: the actions of a run that have changed, and new lines of many logs at once.

The client holds the cursor and the positions. Any replica can answer, and a restart neither loses nor repeats a line.
"""

from __future__ import annotations

import asyncio
import contextlib
import re
from collections.abc import Iterator, Sequence
from typing import Any, NotRequired, TypedDict

from wingbeat.control.rpc.errors import InvalidRequest
from wingbeat.control.rpc.names import missing_action
from wingbeat.control.workflow.feed import Feed
from wingbeat.database import Connection, Database, Records
from wingbeat.database.projection import AttemptState
from wingbeat.database.times import to_micros
from wingbeat.logs import LogSource
from wingbeat.logs.base import Page
from wingbeat.logs.sources import read_pages
from wingbeat.resources import ROOT_ACTION, ActionId, CacheStatus
from wingbeat.sdk.client.following.responses import ActionState
from wingbeat.sdk.client.following.responses import Output as Output
from wingbeat.server.api import words
from wingbeat.server.api.query import OutputQuery, ProgressQuery
from wingbeat.server.api.timeline import attempt_states, changed_actions, logged_attempts

MAX_LOGS = 200
MAX_LINES = 4000
"""In one response, shared among its logs."""
_COLUMNS = (
    "parent, display_name, group_name, action_type, phase, attempts, cache_status, started_at, ended_at, wait_reason, "
    "abort_reason, call_number, newest_attempt"
)
_PLACE = re.compile(r"([^\x00]+):([0-9]{1,6}):([0-9]{1,18})")
Row = Sequence[Any]


class ActionProgress(ActionState):
    """Times are microseconds since 1970. `note` is why it waits, failed or was aborted.

    `logs` are the attempts that may have a log. `warnings` have times, and include the errors of retried attempts.
    `number` says which of its parent's calls of that task it is, from 1, if that is known."""

    phase: words.Phase


class Progress(TypedDict):
    """Pass `cursor` to get the next page, and after the last page the actions that have changed. `stopped` says that a
    task waits at a debugger's prompt."""

    actions: list[ActionProgress]
    cursor: str
    more: bool
    stopped: NotRequired[bool]


async def progress(db: Database, records: Records, feed: Feed | None, query: ProgressQuery) -> Progress:
    """Only the run's end cuts the wait short: a response for each change would slow down a large fan-out."""
    if query.wait and feed:
        root = query.action_id.run_id.action(ROOT_ACTION)
        with feed.action(root) as changes, contextlib.suppress(TimeoutError):
            changes.offer(await records.get(root))
            async with asyncio.timeout(query.wait):
                while not any(record.phase.terminal for record in await changes.take(query.wait)):
                    pass
    found, cursor, more = await changed_actions(db, query, _COLUMNS, _with_attempts)
    actions = await asyncio.to_thread(lambda: [_action(row, states) for row, states in found])
    return {"actions": actions, "cursor": cursor, "more": more}


def _with_attempts(c: Connection, run: Sequence[str], row: Row) -> tuple[Row, dict[int, AttemptState]]:
    _, _, id, _, _, _, _, _, attempts, *_, newest = row
    return row, attempt_states(c, (*run, id), attempts, newest)


def _action(row: Row, states: dict[int, AttemptState]) -> ActionProgress:
    _, created, id, parent, name, group, kind, phase, attempts, cache, started, ended, waits, aborted, call, _ = row
    error = states[attempts].error if ended and attempts in states else None
    return {
        "id": id,
        "parent": parent,
        "name": name or id,
        "group": group,
        "number": call,
        "phase": words.phase_class(phase),
        "attempts": attempts,
        "cached": cache == CacheStatus.HIT,
        "created": created,
        "started": started,
        "ended": ended,
        "note": words.error_text(error) if error else aborted or waits,
        "logs": logged_attempts(kind, states),
        "warnings": [warning for number, state in states.items() for warning in _warnings(number, state)],
    }


def _warnings(attempt: int, state: AttemptState) -> Iterator[tuple[int, str]]:
    yield from ((at, text) for at, text, warning in state.reasons if warning)
    if state.terminal and not state.final and (error := state.error):
        yield state.starts[state.phase], f"attempt {attempt} failed and is retried: {words.error_text(error)}"


async def output(db: Database, source: LogSource, query: OutputQuery) -> list[Output]:
    """One for each of the requested logs, in their order."""
    run, matches = query.action_id.run_id, [_PLACE.fullmatch(each) for each in query.logs.split(",")]
    places = [(run.action(match[1]), int(match[2]), int(match[3])) for match in matches if match]
    if len(places) != len(matches) or len(places) > MAX_LOGS:
        raise InvalidRequest(f"logs must be 1 to {MAX_LOGS} of ACTION:ATTEMPT:POSITION, separated by commas")
    await _check_actions(db, query, [id for id, _, _ in places])
    pages = await read_pages(source, places, MAX_LINES // len(places))
    return [_output(page, start) for (_, _, start), page in zip(places, pages, strict=True)]


def _output(page: Page, start: int) -> Output:
    entries, more = page
    return {
        "lines": [(to_micros(x.timestamp), x.text, x.originator == "system", x.complete) for _, x in entries],
        "next": entries[-1][0] + 1 if entries else start,
        "more": more,
    }


async def _check_actions(db: Database, query: OutputQuery, ids: Sequence[ActionId]) -> None:
    """Raises Missing unless each is an action of this run, because names become paths and label selectors."""
    names = {id.action for id in ids}
    sql = (
        "SELECT name FROM actions WHERE org = ? AND project = ? AND domain = ? AND run = ? "
        f"AND name IN ({', '.join('?' * len(names))})"
    )
    found = await db.read(lambda c: c.query(sql, (*query.scope, query.run, *names)))
    if unknown := names.difference(name for (name,) in found):
        raise missing_action(next(id for id in ids if id.action in unknown))
