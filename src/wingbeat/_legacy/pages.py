"""Released helpers of the server-rendered pages that the console replaced."""

from __future__ import annotations

import asyncio
import datetime as dt
import json
import re
from collections import deque
from collections.abc import Mapping
from itertools import islice
from typing import Any

from flyteidl2.core.literals_pb2 import Literal
from flyteidl2.task.common_pb2 import Inputs, Outputs

from wingbeat.apps import AppId
from wingbeat.control import LogLine, LogSource
from wingbeat.logs import open_log
from wingbeat.resources import ActionId, ActionPhase, ActionRecord, ActionType, AttemptRecord, TaskId
from wingbeat.server.console.literals import MAX_VALUES, Value, describe
from wingbeat.server.console.logs import SHOWN_LINES
from wingbeat.server.console.site import project_path
from wingbeat.server.console.words import _PHASES, in_order, phase_class, phase_word, span_words
from wingbeat.server.web.markup import Html, escape, join, tag
from wingbeat.server.web.responses import Response

READ_SECONDS = 5.0
"""A page does not wait longer for the lines that are there already."""
_TYPES = {ActionType.TRACE: "trace", ActionType.CONDITION: "condition"}


def app_path(app: AppId) -> str:
    return project_path(app.domain, app.project, "apps", app.name)


def task_path(task: TaskId) -> str:
    return project_path(task.domain, task.project, "tasks", task.name)


def outside_link(url: str, text: str = "") -> Html:
    """A link to another server, which learns nothing of this page. What is no address of the web stays text. `text` is
    shown in place of the address."""
    if not re.match(r"https?://[^/\s]", url):
        return join(f"{text}: {url}" if text else url)
    return Html(f'<a href="{escape(url)}" rel="noreferrer noopener">{escape(text or url)}</a>')


def json_answer(value: Any) -> Response:
    return Response(json.dumps(value).encode(), "application/json")


async def read_last(source: LogSource, id: ActionId, attempt: int, limit: int = SHOWN_LINES) -> list[LogLine]:
    """The last lines there are now; of a source that reads slowly, what READ_SECONDS give."""
    found: deque[LogLine] = deque(maxlen=limit)
    try:
        async with asyncio.timeout(READ_SECONDS):
            async for line in open_log(source, id, attempt).read(tail=limit):
                found.append(line)
    except TimeoutError:
        pass
    return list(found)


class BadLiterals(ValueError):
    """The bytes are not the message they should be."""


def input_values(data: bytes) -> tuple[list[Value], dict[str, str]]:
    """The values and the custom context in an `inputs.pb`. Raises BadLiterals."""
    message = Inputs()
    _parse(message, data, "inputs")
    return _values(message.literals), {pair.key: pair.value for pair in islice(message.context, MAX_VALUES)}


def output_values(data: bytes) -> list[Value]:
    """The values in an `outputs.pb`. Raises BadLiterals."""
    message = Outputs()
    _parse(message, data, "outputs")
    return _values(message.literals)


def literal_value(name: str, data: bytes) -> Value:
    """The one value in a serialized literal. Raises BadLiterals."""
    message = Literal()
    _parse(message, data, "value")
    return describe(name, message)


def _parse(message: Any, data: bytes, what: str) -> None:
    try:
        message.ParseFromString(data)
    except Exception as error:
        raise BadLiterals(f"the {what} cannot be decoded: {error}") from error


def _values(literals: Any) -> list[Value]:
    return [describe(each.name, each.value) for each in islice(literals, MAX_VALUES)]


def phase_sign(phase: ActionPhase) -> str:
    return _PHASES[phase][1]


def phase_badge(phase: ActionPhase) -> Html:
    """Sign and word, in the phase's colour."""
    name, sign, word = _PHASES[phase]
    return tag("span", tag("span", sign, class_="sign", aria_hidden="true"), " ", word, class_=f"phase {name}")


def type_words(record: ActionRecord) -> str:
    """`trace` or `condition`; empty for a task."""
    return _TYPES.get(record.action_type, "")


def counts(numbers: Mapping[ActionPhase, int]) -> Html:
    """`3 failed, 12 running, 185 succeeded`: what needs looking at comes first."""
    parts = [
        tag("span", f"{_PHASES[phase][1]} {number:,} {phase_word(phase)}", class_=f"count {phase_class(phase)}")
        for phase, number in in_order(numbers)
    ]
    return join([[" ", part] if index else part for index, part in enumerate(parts)])


def duration(start: dt.datetime | None, end: dt.datetime | None, now: dt.datetime, *, running: bool = True) -> Html:
    """How long it took; for what has not ended, a number that the page counts up."""
    if start is None:
        return Html("")
    if end is None and not running:
        return Html("")
    text = span_words(((end or now) - start).total_seconds())
    return tag("span", text, class_="duration", data_since=None if end else _iso(start))


def record_duration(record: ActionRecord, now: dt.datetime) -> Html:
    started = record.started_at or (record.created_at if record.ended_at else None)
    return duration(started, record.ended_at, now, running=not record.phase.terminal)


def attempt_duration(attempt: AttemptRecord, now: dt.datetime) -> Html:
    return duration(attempt.started_at, attempt.ended_at, now, running=not attempt.phase.terminal)


def moment(at: dt.datetime | None, now: dt.datetime, *, whole: bool = False) -> Html:
    """A time, in UTC until the page's script writes it in the reader's zone. Short: only the time for today's."""
    if at is None:
        return Html("")
    at = at.astimezone(dt.UTC)
    near = at.date() == now.astimezone(dt.UTC).date()
    text = at.strftime("%H:%M:%S" if near and not whole else "%Y-%m-%d %H:%M:%S")
    return tag("time", f"{text} UTC" if whole else text, datetime=_iso(at), data_whole=whole)


def _iso(at: dt.datetime) -> str:
    return at.astimezone(dt.UTC).isoformat(timespec="milliseconds").replace("+00:00", "Z")
