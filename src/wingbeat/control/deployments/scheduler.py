"""Starts the runs of scheduled triggers.

A run's name is made of its trigger and the time that was due, so whatever crashes, one time gives one run. What was
due while no server ran (or the computer slept) is made up for by the newest few, never by a storm.
"""

from __future__ import annotations

import asyncio
import contextlib
import datetime as dt
import hashlib
import logging
from collections.abc import Awaitable, Callable
from typing import Any, Protocol

import msgspec
from flyteidl2.common.identifier_pb2 import TriggerName
from flyteidl2.task.common_pb2 import TriggerAutomationSpec, TriggerAutomationSpecType
from flyteidl2.workflow.run_definition_pb2 import RunSource
from flyteidl2.workflow.run_service_pb2 import CreateRunRequest

from wingbeat.control.deployments.schedules import BadSchedule, Schedule, SecondsField, schedule_of
from wingbeat.control.deployments.triggers import Key, note_fired
from wingbeat.control.rounds import LONGEST, Rounds
from wingbeat.control.rpc.clock import now
from wingbeat.control.rpc.errors import Exists, InvalidRequest, Missing, NotNow, Unsupported
from wingbeat.control.rpc.wire import timestamp
from wingbeat.database import Database, DatabaseUnavailable
from wingbeat.database.times import from_micros, to_micros

log = logging.getLogger(__name__)

LATE = dt.timedelta(minutes=1)
"""What was due longer ago was missed; how many of those are made up for is a setting."""
RETRY_SECONDS = 10.0
TOPIC = "triggers"
_TIMES = ("updated_at", "deployed_at", "triggered_at")


class Runs(Protocol):
    async def create_run(self, request: Any) -> Any: ...


class Timed(msgspec.Struct, frozen=True):
    """A trigger that is switched on, and when it was last looked after."""

    key: Key
    schedule: Schedule
    since: dt.datetime


def due_times(schedule: Schedule, since: dt.datetime, at: dt.datetime, catch_up: int) -> list[dt.datetime]:
    """What to start at `at`: all that came due in the last minute, and the newest `catch_up` of what was missed
    before, oldest first. `since` itself was looked after."""
    fresh = _between(schedule, max(since, at - LATE), at)
    if not catch_up or since >= at - LATE:
        return fresh
    # Looked for in a growing span before now, as there may be years of minutes.
    span = dt.timedelta(hours=1)
    while True:
        start = max(since, at - LATE - span)
        missed = _between(schedule, start, at - LATE)
        if len(missed) >= catch_up or start == since:
            return missed[-catch_up:] + fresh
        span *= 4


def _between(schedule: Schedule, start: dt.datetime, end: dt.datetime) -> list[dt.datetime]:
    """Times after `start`, up to `end`."""
    found: list[dt.datetime] = []
    due = schedule.after(start)
    while due is not None and due <= end:
        found.append(due)
        due = schedule.after(due)
    return found


def run_name(key: Key, cause: str) -> str:
    """The name of the run that a trigger starts for one cause, such as the time that was due."""
    digest = hashlib.sha256("\0".join([*key, cause]).encode()).hexdigest()
    return f"r{digest[:19]}"


async def fire(db: Database, key: Key, at: dt.datetime, start: Callable[[], Awaitable[Any]]) -> bool:
    """Have a trigger `start` its run of the time `at`, and note that and what kept it from it; False when it has to be
    tried again. A run that is there already will do."""
    trouble = ""
    try:
        await start()
    except Exists:
        pass
    except (InvalidRequest, Missing, NotNow, Unsupported) as error:
        trouble = str(error)
        log.warning("trigger %s of task %s could not start its run of %s: %s", key[4], key[3], at, error)
    except Exception as error:
        log.warning("trigger %s of task %s is delayed: %s", key[4], key[3], error)
        return False
    await db.write(lambda c: note_fired(c, key, at, trouble))
    return True


class Scheduler:
    """One task that sleeps until the next trigger is due. Tell it by `changed` when triggers are."""

    def __init__(self, db: Database, runs: Runs, *, catch_up: int = 1, clock: Callable[[], dt.datetime] = now) -> None:
        self._db = db
        self._runs = runs
        self._catch_up = catch_up
        self._clock = clock
        self._starting = asyncio.Lock()
        self._warned: set[Key] = set()
        self._rounds = Rounds("schedules", self.fire)
        self._unsubscribe: Callable[[], None] = lambda: None

    def start(self) -> None:
        self._unsubscribe = self._db.subscribe(TOPIC, lambda _: self._rounds.wake())
        self._rounds.start()

    async def close(self) -> None:
        self._unsubscribe()
        await self._rounds.close()

    async def changed(self) -> None:
        """Triggers have changed. Once this returns, no run starts by what they were before."""
        self._rounds.wake()
        with contextlib.suppress(DatabaseUnavailable):  # The leader may be another replica. It also polls.
            await self._db.write(lambda c: c.notify(TOPIC, ""))
        async with self._starting:
            pass

    async def fire(self) -> float:
        """Start all that is due; returns the seconds until something is due again."""
        at = self._clock()
        upcoming = []
        await self._rewind(at)
        for timed in await self._timed():
            for due in due_times(timed.schedule, timed.since, at, self._catch_up):
                async with self._starting:
                    if self._rounds.woken:
                        return 0.0
                    started = await self._start(timed.key, due)
                if not started:
                    upcoming.append(at + dt.timedelta(seconds=RETRY_SECONDS))
                    break
            following = timed.schedule.after(at)
            if following is not None:
                upcoming.append(following)
        return max((min(upcoming) - self._clock()).total_seconds(), 0.0) if upcoming else LONGEST

    async def _rewind(self, at: dt.datetime) -> None:
        """Move stored times back that a clock which ran ahead has left. Run names keep a time from firing twice."""
        limit, back = to_micros(at + LATE), to_micros(at - LATE)
        ahead = f"SELECT task_name, name FROM triggers WHERE {' OR '.join(f'{column} > ?' for column in _TIMES)}"
        found = await self._db.read(lambda c: c.query(ahead, [limit] * len(_TIMES)))
        if found:
            updates = [f"UPDATE triggers SET {column} = ? WHERE {column} > ?" for column in _TIMES]
            await self._db.write(lambda c: [c.execute(update, (back, limit)) for update in updates])
        for task, name in found:
            log.warning("trigger %s of task %s resumes from now, because the system clock was set back", name, task)

    async def _timed(self) -> list[Timed]:
        sql = (
            "SELECT org, project, domain, task_name, name, automation, updated_at, deployed_at, triggered_at "
            "FROM triggers WHERE active = 1 AND deleted = 0 AND automation_type = ?"
        )
        rows = await self._db.read(lambda c: c.query(sql, (TriggerAutomationSpecType.TYPE_SCHEDULE,)))
        found = []
        for *key, automation, updated_at, deployed_at, triggered_at in rows:
            switched_on = from_micros(updated_at)
            try:
                schedule = schedule_of(TriggerAutomationSpec.FromString(bytes(automation)), switched_on)
            except SecondsField as error:
                schedule = error.schedule
                if tuple(key) not in self._warned:
                    self._warned.add(tuple(key))
                    log.warning("trigger %s of task %s reads its first field as seconds: %s", key[4], key[3], error)
            except BadSchedule as error:  # of an earlier version, which did not look
                log.warning("trigger %s of task %s never fires: %s", key[4], key[3], error)
                continue
            since = from_micros(max(updated_at, deployed_at, triggered_at or 0))
            found.append(Timed(tuple(key), schedule, since))
        return found

    async def _start(self, key: Key, due: dt.datetime) -> bool:
        """Start the run of one time; False when that has to be tried again."""
        org, project, domain, task_name, name = key
        request = CreateRunRequest(
            trigger_name=TriggerName(org=org, project=project, domain=domain, task_name=task_name, name=name),
            source=RunSource.RUN_SOURCE_SCHEDULE_TRIGGER,
            run_start_time=timestamp(due),
        )
        run = request.run_id
        run.org, run.project, run.domain, run.name = org, project, domain, run_name(key, due.isoformat())
        return await fire(self._db, key, due, lambda: self._runs.create_run(request))
