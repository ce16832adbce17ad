"""What became of a trigger's scheduled times, from its runs, its ticks and its backfills."""

from __future__ import annotations

import datetime as dt
from bisect import bisect_left
from collections import defaultdict
from collections.abc import Iterator
from typing import Literal, NamedTuple

import msgspec
from flyteidl2.task.run_pb2 import RunSpec
from flyteidl2.workflow.run_definition_pb2 import RunSource

from wingbeat.control.deployments.rerun_times import is_for_another_time
from wingbeat.control.deployments.schedule_history import ScheduleHistory
from wingbeat.control.deployments.ticks import IN_BACKFILL, KEPT, LABEL_BACKFILL, LATE, Tick, irregular_ticks
from wingbeat.control.deployments.triggers import KEY, Key
from wingbeat.control.rpc import wire
from wingbeat.database import Connection
from wingbeat.database.times import from_micros, to_micros
from wingbeat.resources import ActionPhase

RunResult = Literal["queued", "running", "succeeded", "failed", "aborted"]
Result = Literal[RunResult, "missed", "skipped", "inactive", "unknown", "upcoming"]
_DECISIVE: tuple[RunResult, ...] = ("running", "queued", "succeeded")
"""The first of these that any run of a time has is the time's result. Otherwise its newest run decides."""
_IN_BACKFILL: dict[str, RunResult] = {"pending": "queued", "succeeded": "succeeded", "failed": "failed"}
_OF_TICK: dict[str, Result] = {"missed": "missed", "skipped": "skipped", "failed": "failed"}
_PAGE = 1000


class TimeRun(msgspec.Struct, frozen=True):
    """`run` is empty if a backfill has yet to start it, or if it was pruned."""

    run: str
    result: RunResult
    backfill: str = ""


class ScheduledTime(msgspec.Struct, frozen=True):
    """`inactive`: the trigger was not deployed or not active. `unknown`: it was, but no record is left."""

    due: dt.datetime
    result: Result
    detail: str
    runs: list[TimeRun]


class DueRun(NamedTuple):
    due: dt.datetime
    run: TimeRun


def scheduled_time(source: int, run_spec: bytes) -> dt.datetime | None:
    """Of a run that a schedule or a backfill has started."""
    if source != RunSource.RUN_SOURCE_SCHEDULE_TRIGGER:
        return None
    spec = RunSpec.FromString(run_spec)
    return wire.from_timestamp(spec.run_start_time) if spec.HasField("run_start_time") else None


def runs_due(c: Connection, key: Key, start: dt.datetime, end: dt.datetime) -> Iterator[DueRun]:
    """The stored runs, and their reruns, for the times from `start` up to `end`. In order of creation."""
    sql = (
        "SELECT created_at, run, trigger_name, source, phase, run_spec FROM actions a WHERE org = ? AND project = ? "
        "AND domain = ? AND task_name = ? AND parent = '' AND trigger_name IN (?, '') AND created_at >= ? "
        f"AND (created_at > ? OR run > ?) {{}} ORDER BY created_at, run LIMIT {_PAGE}"
    )
    lineage, at, after, only = dict[str, dt.datetime](), to_micros(start), "", ""
    while rows := c.query(sql.format(only), (*key, at, at, after)):
        for _, name, trigger, source, phase, body in rows:
            spec = RunSpec.FromString(bytes(body))
            due = scheduled_time(source, bytes(body)) if trigger else lineage.get(spec.relation.related_to.name)
            backfill = spec.labels.values.get(LABEL_BACKFILL, "") if trigger else ""
            if due and start <= due < end:
                lineage[name] = due
                if not is_for_another_time(spec):
                    yield DueRun(due, TimeRun(name, _run_result(ActionPhase(phase)), backfill))
            elif due and due >= end and not backfill:  # The schedule fires in order, so it has passed the range.
                only = f"AND (trigger_name = '' OR {IN_BACKFILL})"
        at, after = rows[-1][:2]


def _run_result(phase: ActionPhase) -> RunResult:
    if not phase.terminal:
        return "running" if phase in (ActionPhase.INITIALIZING, ActionPhase.RUNNING) else "queued"
    return "succeeded" if phase in wire.SUCCESS_PHASES else "aborted" if phase is ActionPhase.ABORTED else "failed"


class TimeResults:
    """For the times from `start` up to `end`."""

    def __init__(self, c: Connection, key: Key, history: ScheduleHistory, start: dt.datetime, end: dt.datetime) -> None:
        self._history = history
        self._ticks = irregular_ticks(c, key, KEPT)[::-1]
        self._runs: dict[dt.datetime, list[TimeRun]] = defaultdict(list)
        stored = list(runs_due(c, key, start, end))
        names = {each.run.run for each in stored}
        sql = (
            "SELECT due_at, run, t.state, id FROM backfills JOIN backfill_times t ON backfill = id "
            f"WHERE {KEY} AND due_at >= ? AND due_at < ? ORDER BY created_at"
        )
        for due_at, run, state, backfill in c.query(sql, (*key, to_micros(start), to_micros(end))):
            if run not in names and state in _IN_BACKFILL:
                self._runs[from_micros(due_at)].append(TimeRun("", _IN_BACKFILL[state], backfill))
        for due, each in stored:
            self._runs[due].append(each)

    def times_with_runs(self) -> set[dt.datetime]:
        """After a change of the schedule, a backfill of a range also has times that the history lacks."""
        return set(self._runs)

    def of(self, due: dt.datetime, now: dt.datetime) -> ScheduledTime:
        runs, tick = self._runs.get(due, []), self._tick(due)
        result: Result
        if runs:
            results = [each.result for each in runs]
            result = next((each for each in _DECISIVE if each in results), results[-1])
        elif tick and tick.outcome in _OF_TICK:
            result = _OF_TICK[tick.outcome]
        elif not self._history.was_active(due):
            result = "inactive"
        else:
            result = "upcoming" if due > now - LATE else "unknown"
        return ScheduledTime(due, result, tick.detail if tick and tick.outcome != "missed" else "", runs)

    def _tick(self, due: dt.datetime) -> Tick | None:
        index = bisect_left(self._ticks, due, key=lambda tick: tick.due)
        return next((tick for tick in self._ticks[index : index + 1] if tick.first <= due), None)
