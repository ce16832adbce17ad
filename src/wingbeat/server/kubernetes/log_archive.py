"""Copies the logs of pods to the object store just before the engine deletes them.

A failure is logged and counted, and the deletion goes ahead: an abort matters more than its log.
"""

from __future__ import annotations

import asyncio
import contextlib
import re
from collections import deque
from collections.abc import AsyncGenerator, Awaitable, Callable, Iterator

import structlog
from prometheus_client import Counter

from wingbeat.database import Connection, Database, Memo, get_record, list_attempts
from wingbeat.execution.credentials import redact
from wingbeat.kubernetes import ApiError, Unreachable
from wingbeat.plugins.operators import telling
from wingbeat.plugins.pod import LABEL_ATTEMPT, LABEL_GENERATION, LABEL_POOL, Cluster, Pod, primary_of
from wingbeat.plugins.pod.launches import Launched
from wingbeat.plugins.shared_pods.lines import MARK, SharedLines
from wingbeat.resources import DEFAULT_ORG, ActionId
from wingbeat.server.kubernetes.joblogs import JobLogs
from wingbeat.server.kubernetes.podlogs import PODS
from wingbeat.supervisor import cancel

log = structlog.get_logger("wingbeat.logs")

ARCHIVED = Counter("wingbeat_log_archive_total", "Pods whose log was to be archived, by outcome.", ["outcome"])

MAX_BYTES = 10 * 2**20
"""Of each log the end is kept. Kubelets rotate logs at this size by default."""
SECONDS, SECONDS_WHILE_FAILING = 20.0, 1.0
"""To read one log, and again to store it. The short timeout keeps a hanging store from delaying a large abort."""
AT_ONCE = 8
MAX_FOLLOWERS, FOLLOW_BYTES, FOLLOW_SECONDS = 256, 2**18, 300.0
"""Limits on what pods print between their deletion and their end."""
_OPEN = re.compile(rf"{MARK}open (\d+) \d+ ([^/]+)/([^/]+)/(\d{{1,9}})$")


class _Tail:
    """The last `limit` bytes of a kubelet's log, in whole lines."""

    def __init__(self, limit: int) -> None:
        self.lines: deque[bytes] = deque()
        self._limit = limit
        self._size = self._dropped = 0

    def add(self, line: bytes) -> None:
        self._dropped += max(0, len(line) + 1 - self._limit)
        self.lines.append(line[: self._limit - 1])
        self._size += len(self.lines[-1]) + 1
        while self._size > self._limit:
            size = len(self.lines.popleft()) + 1
            self._size -= size
            self._dropped += size

    def data(self) -> bytes:
        note = b" [%d bytes were dropped: the archive keeps the last %d]" % (self._dropped, self._limit)
        first = [_stamp(self.lines[0]) + note] if self._dropped else []
        return redact(b"\n".join([*first, *self.lines, b""]).decode(errors="replace")).encode()


class LogArchive:
    """`database` tells which actions of a shared pod still exist; without one, all are archived."""

    def __init__(self, cluster: Cluster, logs: JobLogs, database: Database | None) -> None:
        self._cluster, self._logs, self._database = cluster, logs, database
        # By whether the pod has ended, so that aborts do not queue behind garbage collection.
        self._slots = {ended: asyncio.Semaphore(AT_ONCE) for ended in (False, True)}
        self._done = Memo()
        self._failing_until = 0.0
        self._followers: set[asyncio.Task[None]] = set()
        ARCHIVED.labels("failed")

    async def close(self) -> None:
        await cancel(*self._followers)

    async def before_delete(self, found: Launched) -> None:
        """`found` is a pod or an operator's job."""
        if isinstance(found, Pod) and LABEL_POOL in found.metadata.labels:
            await self._once(found, self._shared)
            return
        id, attempt = self._cluster.pods.action(found.action_uid), _number(found, LABEL_ATTEMPT)
        if id is None:
            return
        known = self._cluster.pods.of(found.action_uid)
        if isinstance(found, Pod):
            known[found.metadata.name] = found
        pods = [pod for pod in known.values() if _number(pod, LABEL_ATTEMPT) == attempt and _container(pod)]
        generation = _number(found, LABEL_GENERATION)
        going = [pod for pod in pods if _number(pod, LABEL_GENERATION) == generation]
        main = None if any(_number(pod, LABEL_GENERATION) > generation for pod in pods) else telling(going)

        async def archive(pod: Pod) -> None:
            await self._own(pod, id, attempt, "" if pod is main else pod.metadata.name)

        await asyncio.gather(*(self._once(pod, archive) for pod in going))

    async def _once(self, pod: Pod, archive: Callable[[Pod], Awaitable[None]]) -> None:
        if pod.metadata.uid in self._done or not _container(pod):
            return
        async with self._slots[pod.ended(_container(pod))]:
            with _reporting(pod):
                await archive(pod)
                ARCHIVED.labels("archived").inc()
        self._done.put(pod.metadata.uid, True)

    async def _own(self, pod: Pod, id: ActionId, attempt: int, name: str) -> None:
        tail = await self._read(pod)
        # A previous leader may have archived a terminating pod whose container is gone by now.
        if tail.lines or pod.metadata.deletion_timestamp is None:
            await self._store(id, attempt, tail, name)
        if not pod.ended(_container(pod)) and len(self._followers) < MAX_FOLLOWERS:
            after = _stamp(tail.lines[-1]) if tail.lines else b""
            task = asyncio.create_task(self._follow(pod, id, attempt, name, after))
            self._followers.add(task)
            task.add_done_callback(self._followers.discard)

    async def _follow(self, pod: Pod, id: ActionId, attempt: int, name: str, after: bytes) -> None:
        """Append what the pod prints during its grace period."""
        tail = _Tail(FOLLOW_BYTES)
        with contextlib.suppress(ApiError, Unreachable, TimeoutError):
            async with asyncio.timeout(FOLLOW_SECONDS):
                async for line in self._lines(pod, follow="true", tailLines="1000"):
                    if line[:1].isdigit() and _stamp(line) > after:
                        tail.add(line)
        if tail.lines:
            with _reporting(pod):
                async with self._slots[True], asyncio.timeout(SECONDS):
                    await self._logs.append(id, attempt, tail.data(), name)

    async def _shared(self, pod: Pod) -> None:
        """Give each action its own lines, with their marks."""
        logs: dict[tuple[str, str, int], _Tail] = {}
        running: dict[SharedLines, _Tail] = {}
        for line in (await self._read(pod)).lines:
            text = line.partition(b" ")[2].decode(errors="replace")
            if opened := _OPEN.search(text):
                tail = logs[opened[2], opened[3], int(opened[4])] = _Tail(MAX_BYTES)
                running[SharedLines(int(opened[1]))] = tail
            for own, tail in list(running.items()):
                if own.take(text) or not tail.lines:
                    tail.add(line)
                if own.over:
                    del running[own]

        async def store() -> None:
            while logs:
                (run, action, attempt), tail = logs.popitem()  # The newest first, in case time runs out.
                if id := await self._identity(pod, run, action, attempt):
                    await self._store(id, attempt, tail)

        async with asyncio.timeout(None if pod.ended(_container(pod)) else SECONDS), asyncio.TaskGroup() as group:
            for _ in range(AT_ONCE):
                group.create_task(store())

    async def _identity(self, pod: Pod, run: str, action: str, attempt: int) -> ActionId | None:
        """None if the run was pruned, or the attempt was launched again in another pod."""
        project, domain = pod.metadata.labels["project"], pod.metadata.labels["domain"]
        if self._database is None:
            return ActionId(DEFAULT_ORG, project, domain, run, action)

        def job(c: Connection) -> ActionId | None:
            for (org,) in [(DEFAULT_ORG,), *c.query("SELECT org FROM projects WHERE id = ?", (project,))]:
                id = ActionId(org, project, domain, run, action)
                ran_in = {each.pod.name for each in list_attempts(c, id) if each.attempt == attempt and each.pod}
                if ran_in <= {pod.metadata.name} and get_record(c, id):
                    return id
            return None

        return await self._database.read(job)

    def _lines(self, pod: Pod, **options: str) -> AsyncGenerator[bytes, None]:
        path = PODS.path(self._cluster.namespace, pod.metadata.name, "log")
        query = {"timestamps": "true", "container": _container(pod), **options}
        return self._cluster.client.lines(path, query, silence=FOLLOW_SECONDS)

    async def _read(self, pod: Pod) -> _Tail:
        tail = _Tail(MAX_BYTES)
        async with asyncio.timeout(SECONDS):
            async for line in self._lines(pod):
                tail.add(line)
        return tail

    async def _store(self, id: ActionId, attempt: int, tail: _Tail, name: str = "") -> None:
        clock = asyncio.get_running_loop().time
        failing = clock() < self._failing_until
        try:
            async with asyncio.timeout(SECONDS_WHILE_FAILING if failing else SECONDS):
                await self._logs.put(id, attempt, tail.data(), name)
        except Exception:
            if not failing:
                self._failing_until = clock() + 3 * SECONDS
            raise
        self._failing_until = 0.0


@contextlib.contextmanager
def _reporting(pod: Pod) -> Iterator[None]:
    try:
        yield
    except Exception as error:
        gone = isinstance(error, ApiError) and error.status in (400, 404)
        ARCHIVED.labels("gone" if gone else "failed").inc()
        (log.debug if gone else log.warning)("could not archive a log", pod=pod.metadata.name, error=repr(error))


def _container(pod: Pod) -> str:
    """The one with the task's log; empty if none has started."""
    started = [each.name for each in pod.status.container_statuses if each.state.running or each.ended]
    return primary_of(pod) if primary_of(pod) in started else next(iter(started), "")


def _number(found: Launched, label: str) -> int:
    text = found.metadata.labels.get(label, "")
    return int(text) if text.isdecimal() else 0


def _stamp(line: bytes) -> bytes:
    return line[:40].partition(b" ")[0]
