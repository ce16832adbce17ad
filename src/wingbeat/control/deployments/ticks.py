"""A tick is one firing of a trigger. It starts a run, subject to the overlap policy, and its outcome is recorded."""

from __future__ import annotations

import datetime as dt
import hashlib
import logging
from collections.abc import Awaitable, Callable, Mapping
from typing import Any, Literal, get_args

import msgspec
from prometheus_client import Counter

from wingbeat.control.deployments.overlap import overlap_policy
from wingbeat.control.deployments.triggers import KEY, Key, find_trigger, note_fired
from wingbeat.control.rpc.clock import now
from wingbeat.control.rpc.errors import Exists, InvalidRequest, Missing, NotNow, Unsupported
from wingbeat.database import Connection, Database
from wingbeat.database.times import from_micros, to_micros
from wingbeat.resources import ROOT_ACTION, ActionPhase, RunId

log = logging.getLogger(__name__)

Outcome = Literal["started", "late", "skipped", "missed", "failed"]
TICKS = Counter(
    "wingbeat_trigger_ticks_total",
    "Ticks of triggers, by outcome.",
    ["project", "domain", "task", "trigger", "outcome"],
)
LATE = dt.timedelta(minutes=1)
"""A tick that was due longer ago is late, or missed."""
KEPT = 1000
"""Rows per trigger."""
MAX_QUEUED = 1000
"""Unfinished runs of a trigger with the policy `queue`. Further ticks are skipped."""
LABEL_BACKFILL = "wingbeat.dev/backfill"
PERMANENT = (InvalidRequest, Missing, NotNow, Unsupported)
"""Errors of creating a run that a retry would not fix."""

Abort = Callable[[RunId, str], Awaitable[None]]
"""Aborts a run, with a reason."""
IN_BACKFILL = (
    "EXISTS (SELECT 1 FROM action_labels l WHERE (l.org, l.project, l.domain, l.run, l.name, l.label) = "
    f"(a.org, a.project, a.domain, a.run, a.name, '{LABEL_BACKFILL}'))"
)
"""A condition on `actions a`."""
_UNFINISHED = (
    "SELECT run FROM actions a WHERE org = ? AND project = ? AND domain = ? AND task_name = ? AND trigger_name = ? "
    f"AND parent = '' AND phase IN ({', '.join(str(int(phase)) for phase in ActionPhase if not phase.terminal)}) "
    f"AND NOT {IN_BACKFILL} ORDER BY created_at"
)


class Tick(msgspec.Struct, frozen=True):
    """For a series of missed ticks, `first` and `due` are the times of its ends."""

    due: dt.datetime
    first: dt.datetime
    outcome: Outcome
    detail: str = ""
    run: str = ""
    count: int = 1


def run_name(key: Key, cause: str) -> str:
    """The name of the run that a trigger starts for one cause, such as the time that was due."""
    digest = hashlib.sha256("\0".join([*key, cause]).encode()).hexdigest()
    return f"r{digest[:19]}"


def irregular_ticks(c: Connection, key: Key, limit: int) -> list[Tick]:
    """Those that did not start their run on time, newest first."""
    columns = "due_at, first_at, outcome, detail, run, ticks"
    rows = c.query(f"SELECT {columns} FROM trigger_ticks WHERE {KEY} ORDER BY due_at DESC LIMIT ?", (*key, limit))
    return [Tick(from_micros(due), from_micros(first), *rest) for due, first, *rest in rows]


def export_metrics(key: Key) -> None:
    """Prometheus sees no increase in a series that first appears with its increment."""
    for outcome in get_args(Outcome):
        TICKS.labels(*key[1:], outcome)


class Ticks:
    """Every step can be repeated after a crash, because the run's name is fixed and the tick is recorded last."""

    def __init__(
        self,
        db: Database,
        abort: Abort | None = None,
        by_queue: Mapping[str, str] | None = None,
        clock: Callable[[], dt.datetime] = now,
    ) -> None:
        """`by_queue` has the default overlap policies. Without `abort`, `replace` behaves like `queue`."""
        self._db, self._abort, self._by_queue, self._clock = db, abort, by_queue or {}, clock

    async def fire(self, key: Key, due: dt.datetime, run: str, start: Callable[[], Awaitable[Any]]) -> bool:
        """`start` creates the run named `run`. Returns False if the tick has to be retried."""
        try:
            tick = await self._start(key, due, run, start)
        except PERMANENT as error:
            tick = Tick(due, due, "failed", str(error))
        except Exception as error:
            log.warning("trigger %s of task %s is delayed: %s", key[4], key[3], error)
            return False
        await self.record(key, tick)
        return True

    async def record(self, key: Key, tick: Tick) -> None:
        await self._db.write(lambda c: _store(c, key, tick))
        TICKS.labels(*key[1:], tick.outcome).inc(tick.count)
        if tick.outcome != "started":
            level = logging.INFO if tick.outcome == "skipped" else logging.WARNING
            log.log(level, "trigger %s of task %s, due %s: %s: %s", key[4], key[3], tick.due, tick.outcome, tick.detail)

    async def _start(self, key: Key, due: dt.datetime, run: str, start: Callable[[], Awaitable[Any]]) -> Tick:
        policy, earlier, exists = await self._db.read(lambda c: self._overlap(c, key, run))
        if not exists and policy == "skip" and earlier:
            return Tick(due, due, "skipped", f"run {earlier[-1]} had not ended, and the overlap policy is skip")
        if not exists and policy == "queue" and len(earlier) >= MAX_QUEUED:
            return Tick(due, due, "skipped", f"{MAX_QUEUED} runs of this trigger were queued, which is the limit")
        try:
            await start()
        except Exists:
            exists = True
        if policy == "replace" and self._abort:
            for name in earlier:
                await self._abort(RunId(*key[:3], name), f"replaced by run {run} of its trigger")
        if not exists and (delay := self._clock() - due) > LATE:
            return Tick(due, due, "late", f"started {delay - delay % dt.timedelta(seconds=1)} after its time", run)
        return Tick(due, due, "started", run=run)

    def _overlap(self, c: Connection, key: Key, run: str) -> tuple[str, list[str], bool]:
        """The policy, the unfinished runs from before `run`, and whether that exists."""
        trigger = find_trigger(c, key)
        policy = overlap_policy(trigger.spec.run_spec, self._by_queue) if trigger else "allow"
        if policy == "allow":
            return policy, [], False
        names = [name for (name,) in c.query(_UNFINISHED, key)]
        root = "SELECT 1 FROM actions WHERE org = ? AND project = ? AND domain = ? AND run = ? AND name = ?"
        if not c.query(root, (*key[:3], run, ROOT_ACTION)):
            return policy, names, False
        return policy, names[: names.index(run)] if run in names else [], True


def _store(c: Connection, key: Key, tick: Tick) -> None:
    note_fired(c, key, tick.due, "" if tick.run or tick.outcome == "started" else tick.detail)
    if tick.outcome == "started":
        return
    c.execute(
        "INSERT INTO trigger_ticks (org, project, domain, task_name, name, due_at, first_at, ticks, outcome, detail, "
        "run) VALUES (?, ?, ?, ?, ?, ?, ?, ?, ?, ?, ?) ON CONFLICT DO NOTHING",
        (*key, to_micros(tick.due), to_micros(tick.first), tick.count, tick.outcome, tick.detail, tick.run),
    )
    newest_dropped = f"SELECT due_at FROM trigger_ticks WHERE {KEY} ORDER BY due_at DESC LIMIT 1 OFFSET {KEPT}"
    c.execute(f"DELETE FROM trigger_ticks WHERE {KEY} AND due_at <= ({newest_dropped})", (*key, *key))
