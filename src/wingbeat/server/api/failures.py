"""Failures grouped by error. Two errors are alike if they differ only in numbers, IDs, paths and quoted text."""

from __future__ import annotations

import hashlib
import re
import sys
from collections import defaultdict
from collections.abc import Callable, Iterable, Sequence
from typing import Any, NamedTuple, TypedDict

import msgspec

from wingbeat.database import Connection, Database, rows
from wingbeat.resources import ActionId, ActionPhase, ErrorInfo
from wingbeat.server.api import words
from wingbeat.server.api.query import ActionQuery

FAILED = f"phase IN ({int(ActionPhase.FAILED)}, {int(ActionPhase.TIMED_OUT)})"
REMEMBERED_ERRORS = 100_000
_VARYING = re.compile(r"""(?<!\w)'[^']*'|"[^"]*"|(?<!\S)\S*/\S+|-?\b\w*\d[\w.-]*""")


class ErrorLine(NamedTuple):
    """`pattern` is the same for errors that are alike."""

    code: str
    message: str
    pattern: str


class Failure(NamedTuple):
    """`name` is the action's in the timeline. `created` is in microseconds."""

    id: ActionId
    parent: str
    name: str
    task: str
    created: int
    error: ErrorLine


class FailedActions(TypedDict):
    """`message` is that of the newest member."""

    key: str
    code: str
    message: str
    tasks: list[str]
    count: int
    actions: list[str]


class RunFailures(TypedDict):
    groups: list[FailedActions]


class Failures:
    """Lists all failed actions that meet a condition. Lists are polled, so it remembers the errors that it has read.

    An action's revision is part of the key, so an entry never becomes wrong. Several reader threads may use it."""

    def __init__(self) -> None:
        self._errors: dict[tuple[int, str, str], ErrorLine] = {}

    def newest_first(self, c: Connection, condition: str, params: Sequence[Any]) -> list[Failure]:
        found = []
        for *id, parent, name, task, created, phase, revision in c.query(
            "SELECT org, project, domain, run, name, parent, display_name, COALESCE(task_name, display_name), "
            f"created_at, phase, revision FROM actions WHERE {condition} AND {FAILED} ORDER BY created_at DESC, run",
            params,
        ):
            action = ActionId(*id)
            key = (revision, action.run, action.action)
            if (error := self._errors.get(key)) is None:
                error = self._errors[key] = _error_line(c, id, phase)
            found.append(Failure(action, parent, name, task, created, error))
        if len(self._errors) > max(REMEMBERED_ERRORS, 2 * len(found)):
            self._errors = {}
        return found


def _error_line(c: Connection, id: Sequence[str], phase: ActionPhase) -> ErrorLine:
    """Errors are fetched one at a time, because each may have megabytes."""
    ((stored,),) = c.query(f"SELECT error FROM actions WHERE {rows.KEY}", id)
    error = msgspec.json.decode(stored, type=ErrorInfo) if stored else ErrorInfo(words.phase_word(phase))
    code, message = words.error_line(error)
    return ErrorLine(code, message, sys.intern(f"{code} {_VARYING.sub('*', message)}"))


def by_error(failures: Iterable[Failure], apart: Callable[[Failure], str] = lambda _: "") -> dict[str, list[Failure]]:
    """By a key for URLs, the largest group first. Failures for which `apart` differs are in different groups."""
    groups = defaultdict(list)
    for failure in failures:
        groups[apart(failure) + failure.error.pattern].append(failure)
    largest = sorted(groups.items(), key=lambda group: -len(group[1]))
    return {hashlib.sha256(pattern.encode()).hexdigest()[:12]: members for pattern, members in largest}


async def run_failures(db: Database, failures: Failures, query: ActionQuery) -> RunFailures:
    """Leaves out a parent that only passed on the error of a child."""
    run = (*query.scope, query.action_id.run)

    def read(c: Connection) -> RunFailures:
        found = failures.newest_first(c, "org = ? AND project = ? AND domain = ? AND run = ?", run)
        passed_on = {(each.parent, each.error) for each in found}
        causes = (each for each in found if (each.id.action, each.error) not in passed_on)
        return {"groups": [_group(key, members) for key, members in by_error(causes).items()]}

    return await db.read(read)


def _group(key: str, members: list[Failure]) -> FailedActions:
    return FailedActions(
        key=key,
        code=members[0].error.code,
        message=members[0].error.message,
        tasks=sorted({each.name for each in members}),
        count=len(members),
        actions=[each.id.action for each in members],
    )
