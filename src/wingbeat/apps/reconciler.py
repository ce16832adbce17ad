"""The app reconciler: it applies app records to the back end, and writes the observed status back to them.

It is level-based. A record is written before it is applied, so a server that crashes in between applies it at its next
start. Each app has one operation at a time, which reads the record first. With several replicas, all observe the back
end, and only the leader changes it and writes status.
"""

from __future__ import annotations

import asyncio
import contextlib
import datetime as dt
import logging
from collections.abc import Callable, Coroutine
from functools import partial
from typing import Any
from weakref import WeakValueDictionary

import msgspec

from wingbeat.apps import addresses, records, specs
from wingbeat.apps.backend import AppBackend, AppId, BackendUnavailable, Observation, ReplicaState, Revision
from wingbeat.apps.conditions import S, Told, extend, judge, last_served, still_crashes, with_cause
from wingbeat.apps.keys import Keys
from wingbeat.apps.policy import violation
from wingbeat.apps.records import AppRecord
from wingbeat.apps.settings import AppSettings
from wingbeat.concurrency.supervisor import Supervisor, supervise
from wingbeat.control.rpc.errors import ControlError, NotNow
from wingbeat.database import Connection, Database, DatabaseUnavailable
from wingbeat.database.times import to_micros
from wingbeat.execution.fields import review
from wingbeat.resources.grants import ANNOTATION_DATA_GRANT

log = logging.getLogger(__name__)

RECONCILE_SECONDS = 10.0
"""How long a caller waits for the back end to take note of a change; it does so in any case."""
POLL_SECONDS = 2.0
"""How soon a replica notices that it leads, or a change whose notification was lost."""
FIRST_RETRY, LAST_RETRY = 1.0, 60.0
"""Seconds before the next try when a back end does not answer, doubled each time."""


def _with_grant(revision: Revision, meta: bytes) -> Revision:
    return msgspec.structs.replace(revision, grant=specs.parse_meta(meta).labels.get(ANNOTATION_DATA_GRANT, ""))


def _with_restart(record: AppRecord, news: Observation | Told) -> AppRecord:
    """The record with the outcome of its restart, once there is one."""
    if isinstance(news, Told):
        done, failure = False, news.message if news.status == S.DEPLOYMENT_STATUS_FAILED else ""
    elif news.restart is not None and news.restart.id == record.restart:
        done, failure = news.restart.done, news.restart.failure
    else:
        return record
    if not (record.restart and (done or failure)):
        return record
    issued = record.issued if failure else record.credential
    return msgspec.structs.replace(record, restart=0, restart_failure=failure, issued=issued)


def _with_revocation(record: AppRecord, news: Observation | Told) -> AppRecord:
    """The replicas that a restart has replaced need their token to finish their requests."""
    if record.revoked_before == record.issued or isinstance(news, Told):
        return record
    ending = (each.started_at for each in news.replicas if each.state is ReplicaState.DRAINING)
    if any(started and to_micros(started) < record.issued for started in ending):
        return record
    return msgspec.structs.replace(record, revoked_before=record.issued)


class AppReconciler:
    def __init__(
        self,
        db: Database,
        backend: AppBackend,
        keys: Keys,
        settings: AppSettings,
        clock: Callable[[], dt.datetime],
    ) -> None:
        self._db = db
        self._backend = backend
        self._keys = keys
        self._settings = settings
        self._clock = clock
        self._locks: WeakValueDictionary[AppId, asyncio.Lock] = WeakValueDictionary()
        self._latest: dict[AppId, asyncio.Task[None]] = {}
        self._tasks: set[asyncio.Task[Any]] = set()
        self._observed: dict[AppId, Observation] = {}
        self._starting = asyncio.Lock()
        self._started = False
        self._supervisor = Supervisor.active or Supervisor()
        self._carried: dict[AppId, tuple[int, bool]] = {}
        """The `updated_at` of each record when it was last taken up, and whether this replica led then."""

    async def start(self) -> None:
        """Take up the apps that there are. Returns when their records are read; the rest follows."""
        await self._take_up()
        if self._settings.cluster is not None:
            self._tasks.add(supervise("app records", self._follow))

    async def _take_up(self) -> None:
        rows = await self._db.read(lambda c: c.query("SELECT org, project, domain, name, updated_at FROM apps"))
        before, self._carried = self._carried, {AppId(*row[:4]): (row[4], self._supervisor.leading) for row in rows}
        for app in before.keys() - self._carried.keys():
            self._observed.pop(app, None)
        for app, state in self._carried.items():
            if before.get(app) != state:
                self._begin(app)

    async def _follow(self) -> None:
        """Take up what other replicas write."""
        changed = asyncio.Event()
        unsubscribe = self._db.subscribe(records.TOPIC, lambda _: changed.set())
        try:
            while True:
                changed.clear()
                with contextlib.suppress(DatabaseUnavailable):
                    await self._take_up()
                with contextlib.suppress(TimeoutError):
                    async with asyncio.timeout(POLL_SECONDS):
                        await changed.wait()
        finally:
            unsubscribe()

    async def close(self, *, keep: bool) -> None:
        # Cancelling the back end's start would leave its proxy running and holding the ports.
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(RECONCILE_SECONDS), self._starting:
                pass
        for task in self._tasks:
            task.cancel()
        await asyncio.gather(*self._tasks, return_exceptions=True)
        if self._started:
            await self._backend.close(keep=keep)

    async def ready(self) -> None:
        """Start the back end, unless it is: who has no apps does not pay for it. Raises NotNow, with what to do."""
        async with self._starting:
            if self._started:
                return
            try:
                await self._backend.start()
            except BackendUnavailable as error:
                raise NotNow(str(error)) from error
            self._started = True
            self._tasks.add(supervise("app status", self._listen))

    async def check(self, revision: Revision) -> None:
        """Raises NotNow, and InvalidRequest for what the back end would not take."""
        await self.ready()
        await self._backend.check(revision)

    def seen(self, app: AppId) -> Observation:
        """The app's status when it was last observed."""
        return self._observed.get(app, Observation())

    def all_seen(self) -> dict[AppId, Observation]:
        return dict(self._observed)

    async def look(self, app: AppId) -> Observation:
        """Fetch the app's status from the back end."""
        self._observed[app] = observed = await self._backend.observe(app)
        return observed

    async def settle(self, app: AppId) -> None:
        """Apply the app's record to the back end, and wait up to `RECONCILE_SECONDS` for that."""
        await asyncio.wait([self._begin(app)], timeout=RECONCILE_SECONDS)
        if not self._supervisor.leading:
            # The name is free only once the leader has finished a deletion.
            for _ in range(int(RECONCILE_SECONDS / 0.1)):
                record = await self._db.read(lambda c: records.find(c, app))
                if record is None or not record.deleting:
                    return
                await asyncio.sleep(0.1)

    def _begin(self, app: AppId) -> asyncio.Task[None]:
        self._latest[app] = task = self._spawn(self._carry(app))
        return task

    def _spawn(self, work: Coroutine[Any, Any, None]) -> asyncio.Task[None]:
        task = asyncio.ensure_future(work)
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)
        return task

    def _lock(self, app: AppId) -> asyncio.Lock:
        return self._locks.setdefault(app, asyncio.Lock())

    # -- down ----------------------------------------------------------------------------------------------------------

    async def _carry(self, app: AppId) -> None:
        delay = FIRST_RETRY
        while True:
            try:
                async with self._lock(app):
                    return await self._carry_once(app)
            except Exception as error:
                foreseen = isinstance(error, NotNow)
                log.warning("app %s: %s; retrying in %g s", app, error, delay, exc_info=not foreseen)
                with contextlib.suppress(DatabaseUnavailable):
                    await self._tell(app, Told(S.DEPLOYMENT_STATUS_PENDING, message=f"{error}; retrying"))
            await asyncio.sleep(delay)
            if self._latest.get(app) is not asyncio.current_task():
                return None  # somebody else carries what is newer
            delay = min(delay * 2, LAST_RETRY)

    async def _carry_once(self, app: AppId) -> None:
        record = await self._db.read(lambda c: records.find(c, app))
        if record is None:
            return
        self._carried[app] = to_micros(record.updated_at), self._supervisor.leading
        await self.ready()
        if not self._supervisor.leading:
            await self.look(app)
            return
        if record.deleting:
            await self._backend.delete(app)
            await self._db.write(lambda c: self._forget(c, app))
            self._observed.pop(app, None)
            self._latest.pop(app, None)
            return
        problem = await self._db.read(partial(violation, app=app, spec=record.spec, settings=self._settings))
        if record.running and problem:
            await self._db.write(lambda c: self._stop_forbidden(c, app))
            await self._carry_once(app)
            return
        if record.running:
            try:
                revision = await self._revision(record)
            except ControlError as error:
                # Accepted by an earlier version, or under other settings.
                goes_on = "; the previous revision keeps serving" if (await self.look(app)).serving else ""
                await self._tell(app, Told(S.DEPLOYMENT_STATUS_FAILED, message=f"{error}{goes_on}"))
                return
            await self._backend.apply(revision)
        else:
            await self._backend.stop(app)
        await self._report(app)

    def _stop_forbidden(self, c: Connection, app: AppId) -> None:
        """An app that was deployed by an earlier release, or under other server settings."""
        record, at = records.find(c, app), self._clock()
        if record is None or not (problem := violation(c, app, record.spec, self._settings)):
            return
        log.warning("stopping an app: %s", problem)
        told = Told(S.DEPLOYMENT_STATUS_FAILED, message=problem)
        conditions = extend(record.conditions, told, at, revision=record.revision, deployment_id=record.deployment_id)
        records.put(c, msgspec.structs.replace(record, running=False, restart=0, conditions=conditions, updated_at=at))

    def _forget(self, c: Connection, app: AppId) -> None:
        addresses.release(c, app, to_micros(self._clock()))
        records.remove(c, app)

    async def _revision(self, record: AppRecord) -> Revision:
        """What shall run now. Where other settings of the server make it another thing, it is a new revision."""
        made = self._from_spec(record, record.spec, 0)
        if made.deployment_id != record.deployment_id:
            renewed = await self._db.write(lambda c: self._renew(c, record.id, made.deployment_id))
            record = renewed or record
        keys = await self._keys.accepted(record.id)  # Also for an open revision: a protected one may still serve.
        shared = {share.revision for share in record.traffic}
        others = tuple([self._other(record, old) for old in await self._earlier(record, shared)])
        fallback = None
        for old in await self._earlier(record, {last_served(record.conditions)}):
            with contextlib.suppress(ControlError):  # It was accepted under other settings.
                fallback = self._other(record, old)
        made = _with_grant(made, record.meta)
        return msgspec.structs.replace(
            made,
            number=record.revision,
            keys=keys,
            shares=record.traffic,
            others=others,
            restart=record.restart,
            fallback=fallback,
        )

    async def _earlier(self, record: AppRecord, numbers: set[int]) -> list[records.RevisionRecord]:
        wanted = numbers - {0, record.revision}
        kept = await self._db.read(lambda c: records.revisions(c, record.id)) if wanted else []
        return [old for old in kept if old.number in wanted]

    def _other(self, record: AppRecord, old: records.RevisionRecord) -> Revision:
        return _with_grant(self._from_spec(record, old.spec, old.number), old.meta)

    def _from_spec(self, record: AppRecord, spec: bytes, number: int) -> Revision:
        parsed, label, credential = specs.parse(spec), record.label, record.credential
        return specs.revision(
            record.id, parsed, self._settings, label=label, number=number, known=True, credential=credential
        )

    def _renew(self, c: Connection, app: AppId, deployment_id: str) -> AppRecord | None:
        record = records.find(c, app)
        if record is None or record.deployment_id == deployment_id:
            return record
        record = msgspec.structs.replace(
            record, revision=record.revision + 1, deployment_id=deployment_id, updated_at=self._clock()
        )
        records.add_revision(c, record, "the server's settings changed", "")
        records.put(c, record)
        return record

    # -- up ------------------------------------------------------------------------------------------------------------

    async def _listen(self) -> None:
        while True:
            try:
                async for app in self._backend.changes():
                    async with self._lock(app):
                        await self._report(app)
                    if self.seen(app).unfinished and self._supervisor.leading:
                        self._begin(app)
            except (DatabaseUnavailable, BackendUnavailable):
                log.exception("apps: could not process a change; continuing")
            await asyncio.sleep(FIRST_RETRY)

    async def _report(self, app: AppId) -> None:
        await self._tell(app, await self.look(app))

    async def _tell(self, app: AppId, news: Observation | Told) -> None:
        """Write down what is new, if anything is."""
        if not self._supervisor.leading:
            return
        record = await self._db.read(lambda c: records.find(c, app))
        if record is None or self._with(record, news) is record:
            return

        def job(c: Connection) -> None:
            # Judged again: the record may have changed, and nobody shall hear of a state that it has left.
            current = records.find(c, app)
            if current is not None and (told := self._with(current, news)) is not current:
                records.put(c, told)

        await self._db.write(job)
        if _with_restart(record, news) is not record:
            self._begin(app)  # The back end stops trying.

    def _with(self, record: AppRecord, news: Observation | Told) -> AppRecord:
        """The record with what is to be told of it now; itself when that is nothing new."""
        if record.deleting:
            return record
        record = _with_revocation(_with_restart(record, news), news)
        told = news if isinstance(news, Told) else judge(record.id, record.running, record.revision, news)
        if told.status == S.DEPLOYMENT_STATUS_ACTIVE:
            spec = specs.parse(record.spec)
            # It was accepted under other settings, and does not answer there any more.
            lost = specs.domain_refused(record.id, spec.ingress, self._settings)
            stored = (spec, specs.parse_meta(record.meta))
            ignored = dict.fromkeys(each.warning for part in stored for each in review(part, self._settings.mode))
            failure = record.restart_failure and f"the restart failed: {record.restart_failure}"
            missed = addresses.discovery_warning(record.label, self._settings.internal_name(record.id))
            told = told.noting(lost, missed, *ignored, "restarting" if record.restart else failure)
        last, served = record.conditions[-1] if record.conditions else None, None
        if isinstance(news, Observation) and record.running:
            served = news.serving or None
            if last is not None and still_crashes(last, told, record.revision, news):
                told = Told(last.status, last.substate, last.message, last.note)
            elif last is not None:
                told = with_cause(last, told, record.revision)
        conditions = extend(
            record.conditions,
            told,
            self._clock(),
            revision=record.revision,
            deployment_id=record.deployment_id,
            served=served,
        )
        return record if conditions == record.conditions else msgspec.structs.replace(record, conditions=conditions)
