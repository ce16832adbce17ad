"""Saves the log of each launch to the storage, from the start of its container. log_saver.py does that for one pod.

A failure never blocks a deletion: an abort matters more than its log. It is logged and counted, and if lines are lost
for good, a system line takes their place.
"""

from __future__ import annotations

import asyncio
import contextlib
import datetime as dt
import functools
from collections.abc import Coroutine
from typing import Any

import structlog
from prometheus_client import Counter

from wingbeat.concurrency.supervisor import cancel
from wingbeat.database import Connection, Database, DatabaseUnavailable, get_record
from wingbeat.logs import LogUnavailable
from wingbeat.logs.archive import JobLogs, format_line
from wingbeat.logs.base import EPOCH
from wingbeat.logs.launches import Launch, unavailable
from wingbeat.logs.pods import ContainerLog
from wingbeat.logs.saving import Destination, SavedLog
from wingbeat.logs.splitting import Opened, Splitter
from wingbeat.plugins.pod import LABEL_ATTEMPT, LABEL_GENERATION, LABEL_POOL, Cluster, Pod
from wingbeat.plugins.pod.launches import Launched
from wingbeat.resources import DEFAULT_ORG, ROOT_ACTION, ActionId, RunId
from wingbeat.server.kubernetes.log_masks import PodLogMasks
from wingbeat.server.kubernetes.log_saver import BACKOFF, Limits, LogSaver, OwnLog
from wingbeat.server.kubernetes.podlogs import (
    container_log,
    has_task_log,
    label_number,
    logged_container,
    started_container,
)
from wingbeat.storage import StorageUnavailable

log = structlog.get_logger("wingbeat.logs")

ARCHIVED = Counter("wingbeat_log_archive_total", "Pod logs that were to be archived, by outcome.", ["outcome"])

SHARED_SECONDS = 5.0
"""After an attempt's end in a shared pod, the time that its log has to reach the storage."""
DRAIN_SECONDS = 3.0
RUNS_PER_SHARED_POD = 64
"""Whose masks are kept."""


class _PruneCheck:
    """Tells whether a run has been pruned: its record, once seen, is gone or belongs to a later run of that name.

    A record that was never seen may still be on its way, and nothing is pruned while the database is down."""

    def __init__(self, database: Database | None, run: RunId) -> None:
        self._database, self._root = database, run.action(ROOT_ACTION)
        self._created: dt.datetime | None = None

    async def __call__(self) -> bool:
        if self._database is None:
            return False
        try:
            record = await self._database.read(lambda c: get_record(c, self._root))
        except DatabaseUnavailable:
            return False
        created = record.created_at if record else None
        self._created = self._created or created
        return created != self._created


class LogArchive:
    """`database` tells which runs have been pruned; without one, all logs are archived."""

    def __init__(self, cluster: Cluster, logs: JobLogs, database: Database | None) -> None:
        self._cluster, self._logs, self._database = cluster, logs, database
        self._limits = Limits()
        self._savers: dict[str, LogSaver] = {}
        """By the pod's uid, as are the next three."""
        self._awaited: dict[str, asyncio.Event] = {}
        self._unstarted: set[str] = set()
        """Seen before their containers started, so the storage has nothing of them."""
        self._complete: set[str] = set()
        self._ended: dict[str, set[tuple[ActionId, int]]] = {}
        """By the name of a shared pod, the attempts that have just ended there."""
        self._tasks: set[asyncio.Task[object]] = set()
        ARCHIVED.labels("failed")

    def attach(self) -> None:
        """Receive the events of the cluster's pods."""
        pods = self._cluster.pods
        pods.before_delete, pods.on_pod, pods.on_shared_end = self.before_delete, self._changed, self._shared_ended
        if self._database is not None:  # Flyte's control plane reads logs only from pods.
            pods.log_outlives = self._outlives

    async def run(self) -> None:
        """Wait until cancelled, then finish the copies under way if that is quick."""
        try:
            await asyncio.Future()
        finally:
            try:
                with contextlib.suppress(TimeoutError):
                    async with asyncio.timeout(DRAIN_SECONDS):
                        for tried in list(self._awaited.values()):
                            await tried.wait()
            finally:
                await self.close()

    async def close(self) -> None:
        await cancel(*self._tasks)

    async def before_delete(self, found: Launched) -> None:
        """`found` is a pod or an operator's job."""
        pods = [found] if isinstance(found, Pod) else self._pods_of(found)
        for tried in [tried for pod in pods if (tried := self._save(pod, going=True))]:
            await tried.wait()

    def _pods_of(self, job: Launched) -> list[Pod]:
        def launch(found: Launched) -> tuple[int, int]:
            return label_number(found, LABEL_ATTEMPT), label_number(found, LABEL_GENERATION)

        return [pod for pod in self._cluster.pods.of(job.action_uid).values() if launch(pod) == launch(job)]

    async def _outlives(self, found: Launched) -> bool:
        pods = [found] if isinstance(found, Pod) else self._pods_of(found)
        return all([await self._is_complete(pod) for pod in pods if pod.spec.node_name and logged_container(pod)])

    async def _is_complete(self, pod: Pod) -> bool:
        if tried := self._save(pod, going=False):
            await tried.wait()
        elif pod.metadata.uid not in self._complete:  # Its action has ended under an earlier leader.
            labels, name = pod.metadata.labels, pod.metadata.name
            if not has_task_log(pod):
                return True
            with contextlib.suppress(KeyError, StorageUnavailable, TimeoutError):
                id = await self._identity(pod, labels["run"], labels["action"])
                launches = await self._archived(id, label_number(pod, LABEL_ATTEMPT), name) if id else []
                return any(each.complete and each.started == pod.metadata.creation_timestamp for each in launches)
        return pod.metadata.uid in self._complete

    def _changed(self, pod: Pod, gone: bool) -> None:
        uid = pod.metadata.uid
        self._save(pod, going=gone or pod.metadata.deletion_timestamp is not None, gone=gone)
        if gone:
            self._complete.discard(uid)
            self._unstarted.discard(uid)
        elif not started_container(pod) and uid not in self._savers:
            self._unstarted.add(uid)

    def _save(self, pod: Pod, *, going: bool, gone: bool = False) -> asyncio.Event | None:
        """Follow its log. If it has ended or is `going`, returns an event that is set after a try to store it."""
        uid, ended = pod.metadata.uid, gone or pod.ended(started_container(pod))
        if uid not in self._savers:
            has_log = started_container(pod) or ((ended or going) and logged_container(pod))
            if uid in self._complete or not (pod.spec.node_name and has_log) or not (saver := self._saver(pod)):
                return None
            self._savers[uid] = saver
            self._unstarted.discard(uid)
            self._spawn(self._run_saver(pod, saver))
        if not (ended or going):
            return None
        tried = self._awaited[uid] = self._savers[uid].save(ended=ended, going=going)
        return tried

    def _spawn(self, work: Coroutine[Any, Any, object]) -> None:
        task = asyncio.create_task(work)
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)

    async def _run_saver(self, pod: Pod, saver: LogSaver) -> None:
        uid = pod.metadata.uid
        try:
            await saver.run()
            ARCHIVED.labels("archived").inc()
            if (known := self._cluster.pods.cache.get(pod.metadata.name)) and known.metadata.uid == uid:
                self._complete.add(uid)
        except Exception as error:
            _report(pod.metadata.name, error)
        finally:
            del self._savers[uid]
            self._awaited.pop(uid, None)

    def _saver(self, pod: Pod) -> LogSaver | None:
        """None if its action is not known."""
        cluster, name, new = self._cluster, pod.metadata.name, pod.metadata.uid in self._unstarted
        sink: Splitter | OwnLog
        if LABEL_POOL in pod.metadata.labels:
            masks, sink = None, self._splitter(pod, new=new)
        elif id := cluster.pods.action(pod.action_uid):
            masks, sink = self._masks(pod, id.run_id), self._own_log(pod, id, new=new)
        else:
            return None

        def source() -> ContainerLog:
            known = cluster.pods.cache.get(name)
            current = known if known is not None and known.metadata.uid == pod.metadata.uid else pod
            return container_log(cluster.client, cluster.namespace, current, masks)

        return LogSaver(name, pod.spec.node_name, source, sink, self._limits)

    def _masks(self, pod: Pod, run: RunId) -> PodLogMasks:
        return PodLogMasks(pod, self._cluster.namespace, self._cluster.pods.masks, run)

    def _own_log(self, pod: Pod, id: ActionId, *, new: bool) -> OwnLog:
        attempt, name, container = label_number(pod, LABEL_ATTEMPT), pod.metadata.name, started_container(pod)
        is_pruned = self._prune_check(id.run_id)

        async def locate() -> Destination:
            if not has_task_log(pod):
                return Destination(self._logs.uri(id, attempt, name), is_pruned)
            created = pod.metadata.creation_timestamp or EPOCH
            uri = self._logs.launch_uri(id, attempt, name, created, label_number(pod, LABEL_GENERATION))
            return Destination(uri, is_pruned)

        states = (each.state.running or each.ended for each in pod.status.container_statuses if each.name == container)
        started = next((state.started_at for state in states if state), None)
        return OwnLog(SavedLog(self._logs.storage, locate, self._limits.memory, new=new, started=started))

    def _prune_check(self, run: RunId) -> _PruneCheck:
        check = _PruneCheck(self._database, run)
        self._spawn(check())  # It must see the record before a prune can remove it.
        return check

    async def _archived(self, id: ActionId, attempt: int, pod: str) -> list[Launch]:
        async with asyncio.timeout(self._limits.storage_seconds):
            return [each for each in await self._logs.launches(id, attempt) if each.pod == pod]

    # -- a shared pod ------------------------------------------------------------------------------------------------

    def _splitter(self, pod: Pod, *, new: bool) -> Splitter:
        labels = pod.metadata.labels

        async def locate(launch: Opened) -> Destination | None:
            if (id := await self._identity(pod, launch.run, launch.action)) is None:
                return None
            uri = self._logs.launch_uri(id, launch.attempt, pod.metadata.name, launch.at)
            return Destination(uri, self._prune_check(id.run_id))

        def open_log(launch: Opened) -> SavedLog:
            return SavedLog(self._logs.storage, functools.partial(locate, launch), self._limits.memory, new=new)

        @functools.lru_cache(RUNS_PER_SHARED_POD)
        def masks(run: str) -> PodLogMasks:
            return self._masks(pod, RunId(DEFAULT_ORG, labels["project"], labels["domain"], run))

        return Splitter(open_log, masks)

    def _shared_ended(self, name: str, id: ActionId, attempt: int) -> None:
        if name not in self._ended:
            self._spawn(self._note_lost(name))
        self._ended.setdefault(name, set()).add((id, attempt))

    async def _note_lost(self, name: str) -> None:
        """Say so if the logs of attempts that have ended in a shared pod went with it."""
        ended = dt.datetime.now(dt.UTC) - dt.timedelta(seconds=1)  # before their relaunch
        attempts: set[tuple[ActionId, int]] = set()
        for delay in (SHARED_SECONDS, *BACKOFF):
            await asyncio.sleep(delay)
            attempts = attempts or self._ended.pop(name)
            if self._cluster.pods.cache.get(name) is not None:
                return
            try:
                for id, attempt in attempts:
                    if not await self._archived(id, attempt, name) and await self._has_record(id):
                        line = unavailable(name, "the pod was deleted before its log could be archived", ended)
                        await self._logs.put_launch(id, attempt, format_line(line) + b"\n", pod=name, started=ended)
                return
            except Exception as error:
                _report(name, error)

    async def _has_record(self, id: ActionId) -> bool:
        return self._database is None or await self._database.read(lambda c: get_record(c, id)) is not None

    async def _identity(self, pod: Pod, run: str, action: str) -> ActionId | None:
        """None if the run was pruned."""
        project, domain = pod.metadata.labels["project"], pod.metadata.labels["domain"]
        if self._database is None:
            return ActionId(DEFAULT_ORG, project, domain, run, action)

        def job(c: Connection) -> ActionId | None:
            orgs = [(DEFAULT_ORG,), *c.query("SELECT org FROM projects WHERE id = ?", (project,))]
            ids = (ActionId(org, project, domain, run, action) for (org,) in orgs)
            return next((id for id in ids if get_record(c, id)), None)

        return await self._database.read(job)


def _report(pod: str, error: Exception) -> None:
    gone = isinstance(error, LogUnavailable) and error.gone
    ARCHIVED.labels("gone" if gone else "failed").inc()
    (log.debug if gone else log.warning)("could not archive a log", pod=pod, error=repr(error))
