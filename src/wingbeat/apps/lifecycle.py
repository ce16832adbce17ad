"""What can be done with an app: deploy, stop, start, restart, roll back, delete. Each is one transaction that writes
what shall be, and then a call of the reconciler, which applies it. All of them can be repeated without harm.
"""

from __future__ import annotations

import asyncio
import datetime as dt
from collections.abc import Awaitable, Callable, Sequence
from typing import Any

import msgspec

from wingbeat.apps import addresses, policy, records, specs
from wingbeat.apps.backend import AppId, Observation, Revision, Share
from wingbeat.apps.conditions import S, Told, extend, judge
from wingbeat.apps.names import tag_label
from wingbeat.apps.reconciler import AppReconciler
from wingbeat.apps.records import AppRecord, RevisionRecord
from wingbeat.apps.settings import AppSettings
from wingbeat.apps.traffic import check
from wingbeat.auth import caller_name
from wingbeat.control.rpc.errors import ControlError, InvalidRequest, Missing, NotNow, Overtaken
from wingbeat.control.tenancy.projects import Projects, check_not_archived
from wingbeat.database import Connection, Database
from wingbeat.database.times import to_micros
from wingbeat.sdk.text import advice

STARTING = Told(S.DEPLOYMENT_STATUS_PENDING, message="waiting to be started", note="")


def missing_app(app: AppId) -> Missing:
    return Missing(f"app {app.name!r} not found in {app.project}/{app.domain}; {advice.LIST_APPS(app)}")


class Deployment(msgspec.Struct, frozen=True, kw_only=True):
    """What a client wants an app to be."""

    app: AppId
    spec: Any
    """A `flyteidl2.app.Spec`."""
    meta: Any
    """A `flyteidl2.app.Meta`; its identity and revision are not looked at."""
    reason: str = ""
    expected: int = 0
    """The revision that this was made from; 0 does not say. Another one there is an error."""
    running: bool | None = True
    """None keeps a stopped app stopped, and a running one running."""
    takes_all: bool = False
    """All requests go to it, whatever was said before about who gets them."""


class Lifecycle:
    def __init__(
        self,
        db: Database,
        projects: Projects,
        keeper: AppReconciler,
        settings: AppSettings,
        clock: Callable[[], dt.datetime],
    ) -> None:
        self._db = db
        self._projects = projects
        self._reconciler = keeper
        self._settings = settings
        self._clock = clock

    async def get(self, app: AppId) -> AppRecord:
        """Raises Missing."""
        record = await self._db.read(lambda c: records.find(c, app))
        if record is None or record.deleting:
            raise missing_app(app)
        return record

    async def revisions(self, app: AppId) -> list[RevisionRecord]:
        """Those that one can roll back to, the newest first. Raises Missing."""
        await self.get(app)
        return await self._db.read(lambda c: records.revisions(c, app))

    async def deploy(self, wanted: Deployment) -> AppRecord:
        """Make the app what is wanted: a new revision if that changes anything of what runs, or if the newest has
        failed. Raises InvalidRequest, Unsupported, Missing, Taken, Overtaken, and then nothing has changed."""
        app = wanted.app
        old = await self._db.read(lambda c: records.find(c, app))
        domains = [specs.custom_domain(spec.ingress) for spec in (wanted.spec, specs.parse(old.spec if old else b""))]
        made = specs.revision(app, wanted.spec, self._settings, known=domains[0] == domains[1])
        await self._projects.check(app.org, app.project, app.domain)
        if old is None:
            specs.check_name(app.name)
        await self._reconciler.check(made)
        if old is not None and old.deleting:
            await self._reconciler.settle(app)
        user = caller_name(self._settings.user)
        await self._db.write(lambda c: self._deploy(c, wanted, made, user))
        return await self._reconciled(app)

    def _deploy(self, c: Connection, wanted: Deployment, made: Revision, user: str) -> None:
        app, at = wanted.app, self._clock()
        old = records.find(c, app)
        if old is not None and old.deleting:
            raise NotNow(f"the app {app.name!r} is still being deleted; deploy it again in a moment")
        running = wanted.running
        if running is None:
            if old is None:
                raise missing_app(app)
            running = old.running
        if running:
            self._admit(c, app, made.spec)
        if wanted.expected:
            if old is None:
                raise missing_app(app)
            if wanted.expected != old.revision:
                raise Overtaken(
                    f"the app {app.name!r} is now at revision {old.revision}, but this update is based on revision "
                    f"{wanted.expected}; before you try again, {advice.INSPECT_APP(app, app=app.name)}"
                )
        free_before = to_micros(at) - int(self._settings.quarantine_seconds * 1e6)
        if old is None:
            label = addresses.claim_label(c, app, free_before=free_before, internal=self._settings.internal_name(app))
            number, conditions = 1, []
        else:
            label, number, conditions = old.label, old.revision, old.conditions
        traffic = old.traffic if old else ()
        if wanted.takes_all:
            traffic = tuple(msgspec.structs.replace(share, percent=0) for share in traffic if share.tag)
        more = self._more(made, label, traffic)
        addresses.claim_more(c, app, label, more, free_before=free_before, at=to_micros(at))
        failed = old is not None and old.status == S.DEPLOYMENT_STATUS_FAILED and running
        changed = old is None or old.deployment_id != made.deployment_id or failed
        if old is not None and changed:
            number += 1
        self._check_gpus(c, made, {share.revision for share in traffic} - {number})
        told = None
        if not running:
            told = _stopped(app)
        elif changed or (old is not None and not old.running):
            told = STARTING
        if told:
            # New code for a stopped app does not bring back the old.
            served = 0 if changed and old is not None and not old.running else None
            conditions = extend(
                conditions, told, at, revision=number, deployment_id=made.deployment_id, actor=user, served=served
            )
        record = AppRecord(
            id=app,
            label=label,
            running=running,
            revision=number,
            deployment_id=made.deployment_id,
            spec=made.spec,
            meta=_kept(wanted.meta),
            conditions=conditions,
            created_by=old.created_by if old else user,
            created_at=old.created_at if old else at,
            updated_at=at,
            started_at=at if told is STARTING else old.started_at if old else None,
            traffic=traffic,
            restart=old.restart if old and running else 0,
            restart_failure=old.restart_failure if old and not told else "",
            issued=old.issued if old else to_micros(at),
            revoked_before=old.revoked_before if old else to_micros(at),
        )
        if changed:
            records.add_revision(c, record, wanted.reason, user)
        elif old is not None and record == msgspec.structs.replace(old, updated_at=at):
            return
        records.put(c, record)

    def _admit(self, c: Connection, app: AppId, spec: bytes) -> None:
        """Raises NotNow, InvalidRequest or Taken if the app may not run."""
        check_not_archived(c, app.org, app.project)
        policy.admit(c, app, spec, self._settings)
        addresses.check_not_shadowed(c, app, self._settings.internal_name(app))

    def _check_gpus(self, c: Connection, newest: Revision, others: set[int]) -> None:
        if self._settings.gpus is not None:
            app = newest.app
            kept = [specs.parse(old.spec) for old in records.revisions(c, app) if old.number in others]
            made = [specs.revision(app, spec, self._settings, known=True) for spec in kept]
            specs.check_gpus(newest, made, self._settings.gpus(app.project))

    def _more(self, made: Revision, label: str, traffic: Sequence[Share]) -> list[str]:
        """The addresses of an app beside its label and its path, as they are claimed. A custom domain stays its own
        while the server does not allow it."""
        base = f".{self._settings.addresses.base_domain}"
        own = specs.custom_domain(specs.parse(made.spec).ingress)
        hosts = dict.fromkeys([*(host.removesuffix(base) for host in made.hosts), *([own] if own else [])])
        return [*hosts, *(tag_label(share.tag, label) for share in traffic if share.tag)]

    async def share(self, app: AppId, shares: Sequence[Share]) -> AppRecord:
        """Have these revisions get their parts of the requests, and addresses of their own for their tags, until
        something else is said. What is left goes to the newest revision, also to those that come. Raises Missing,
        InvalidRequest, Taken."""
        at = self._clock()
        free_before = to_micros(at) - int(self._settings.quarantine_seconds * 1e6)

        def job(c: Connection) -> None:
            record = records.find(c, app)
            if record is None or record.deleting:
                raise missing_app(app)
            kept = {old.number: old for old in records.revisions(c, app)}
            check(app.name, shares, kept.keys(), label=record.label)
            made = {
                n: specs.revision(app, specs.parse(kept[n].spec), self._settings, known=True)
                for n in (record.revision, *(share.revision for share in shares))
            }
            if len({each.h2c for each in made.values()}) > 1:
                raise InvalidRequest(
                    f"some of these revisions of the app {app.name!r} use gRPC (h2c) and others do not, so they "
                    "cannot share one address"
                )
            if shares:
                self._check_gpus(c, made[record.revision], made.keys() - {record.revision})
            more = self._more(made[record.revision], record.label, shares)
            addresses.claim_more(c, app, record.label, more, free_before=free_before, at=to_micros(at))
            records.put(c, msgspec.structs.replace(record, traffic=tuple(shares), updated_at=at))

        await self._db.write(job)
        return await self._reconciled(app)

    async def was(self, wanted: Deployment) -> bool:
        """Whether the revision that this was made from was just that: then it asks for no change but to be started."""
        made = specs.revision(wanted.app, wanted.spec, self._settings, known=True)
        kept = await self._db.read(lambda c: records.revisions(c, wanted.app))
        return any(old.number == wanted.expected and old.deployment_id == made.deployment_id for old in kept)

    async def stop(self, app: AppId) -> AppRecord:
        """No replicas and no public address until it is started. Raises Missing."""
        return await self._switch(app, False)

    async def start(self, app: AppId) -> AppRecord:
        """As before it was stopped; an app whose newest revision has failed tries again. Raises Missing, NotNow."""
        record = await self.get(app)
        await self._reconciler.ready()
        if record.status == S.DEPLOYMENT_STATUS_FAILED:
            spec, meta = specs.parse(record.spec), specs.parse_meta(record.meta)
            return await self.deploy(Deployment(app=app, spec=spec, meta=meta, reason="restarted after a failure"))
        return await self._switch(app, True)

    async def restart(self, app: AppId) -> AppRecord:
        """Begin to replace every replica, keeping revisions and traffic. The record's `restart` is set until that has
        ended. Raises Missing, NotNow."""
        record = await self.get(app)
        if not record.running:
            raise NotNow(f"the app {app.name!r} is stopped; {advice.START_APP(app, app=app.name)}")
        await self._reconciler.ready()
        failed = record.status == S.DEPLOYMENT_STATUS_FAILED
        if failed and (await self._reconciler.look(app)).serving in (0, record.revision):
            await self._db.write(lambda c: self._revoke(c, app))
            record = await self.start(app)
            if not record.traffic:
                return record

        def job(c: Connection) -> None:
            old, at = records.find(c, app), self._clock()
            if old is None or old.deleting:
                raise missing_app(app)
            restart = max(to_micros(at), old.credential + 1) if old.running else 0
            records.put(c, msgspec.structs.replace(old, restart=restart, restart_failure="", updated_at=at))

        await self._db.write(job)
        return await self._reconciled(app)

    def _revoke(self, c: Connection, app: AppId) -> None:
        """The tokens of an app that has no working replica."""
        if old := records.find(c, app):
            issued = max(to_micros(self._clock()), old.credential + 1)
            records.put(c, msgspec.structs.replace(old, issued=issued, revoked_before=issued))

    async def _switch(self, app: AppId, running: bool) -> AppRecord:
        user = caller_name(self._settings.user)

        def job(c: Connection) -> None:
            old = records.find(c, app)
            if old is None or old.deleting:
                raise missing_app(app)
            self._set_running(c, old, running, user)

        await self._db.write(job)
        return await self._reconciled(app)

    def _set_running(self, c: Connection, old: AppRecord, running: bool, user: str) -> None:
        if old.running == running:
            return
        if running:
            self._admit(c, old.id, old.spec)
        at = self._clock()
        told = STARTING if running else _stopped(old.id)
        conditions = extend(
            old.conditions, told, at, revision=old.revision, deployment_id=old.deployment_id, actor=user
        )
        started_at = at if running else old.started_at
        new = msgspec.structs.replace(old, running=running, conditions=conditions, updated_at=at, started_at=started_at)
        records.put(c, msgspec.structs.replace(new, restart=0, restart_failure=""))

    def stop_project(self, c: Connection, org: str, project: str, user: str) -> Callable[[], Awaitable[object]]:
        """Stop all apps of a project. After the commit, call the result to apply that to the back end."""
        running = records.select(c, "org = ? AND project = ? AND running = 1", (org, project))
        for record in running:
            self._set_running(c, record, False, user or self._settings.user)
        return lambda: asyncio.gather(*(self._reconciler.settle(record.id) for record in running))

    async def roll_back(self, app: AppId, to: int = 0) -> AppRecord:
        """A new revision that is like an old one: number `to`, or the last before the newest that has served. A
        stopped app stays stopped. Raises Missing, InvalidRequest."""
        record = await self.get(app)
        kept = {old.number: old for old in await self.revisions(app)}
        if not to:
            served = {c.revision for c in record.conditions if c.status == S.DEPLOYMENT_STATUS_ACTIVE}
            earlier = [
                n for n, old in kept.items() if n < record.revision and self._today(old, app) != record.deployment_id
            ]
            to = max([n for n in earlier if n in served] or earlier, default=0)
            if not to:
                raise InvalidRequest(f"the app {app.name!r} has no earlier revision to roll back to")
        if to not in kept:
            there = ", ".join(str(number) for number in sorted(kept))
            raise InvalidRequest(f"the app {app.name!r} has no revision {to} to roll back to; available: {there}")
        spec, meta = specs.parse(kept[to].spec), specs.parse_meta(kept[to].meta)
        reason = f"rolled back to revision {to}"
        return await self.deploy(Deployment(app=app, spec=spec, meta=meta, reason=reason, running=None, takes_all=True))

    def _today(self, old: RevisionRecord, app: AppId) -> str:
        """What an old revision would be under the settings of now: those may be all that has changed since."""
        try:
            return specs.revision(app, specs.parse(old.spec), self._settings, known=True).deployment_id
        except ControlError:
            return old.deployment_id

    async def delete(self, app: AppId) -> None:
        """End and forget it. Its addresses stay closed to others for a while. Raises Missing."""

        def job(c: Connection) -> None:
            old = records.find(c, app)
            if old is None or old.deleting:
                raise missing_app(app)
            records.put(c, msgspec.structs.replace(old, deleting=True, running=False, updated_at=self._clock()))

        await self._db.write(job)
        await self._reconciler.settle(app)

    async def _reconciled(self, app: AppId) -> AppRecord:
        await self._reconciler.settle(app)
        return await self.get(app)


def _stopped(app: AppId) -> Told:
    return judge(app, False, 0, Observation())


def _kept(meta: Any) -> bytes:
    """Without what the record itself knows."""
    result = type(meta)()
    result.CopyFrom(meta)
    result.ClearField("id")
    result.ClearField("revision")
    return bytes(result.SerializeToString(deterministic=True))
