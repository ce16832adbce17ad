"""What the pods of an app have printed, and print."""

from __future__ import annotations

import asyncio
import contextlib
import datetime as dt
from collections.abc import AsyncGenerator, Callable
from contextlib import aclosing

from wingbeat.apps.backend import ReplicaLogLine
from wingbeat.apps.changes import Changes
from wingbeat.apps.knative.observed_status import PROXY
from wingbeat.kubernetes import Client
from wingbeat.logs.base import Cursor, Lines, Log, LogUnavailable, last
from wingbeat.logs.launches import unavailable
from wingbeat.logs.pods import ContainerLog
from wingbeat.logs.replicas import follow_all, last_of_each
from wingbeat.plugins.pod import Pod
from wingbeat.plugins.pod.nodes import node_lost

AGAIN_SECONDS = 1.0
"""Before a log is asked for again whose container has not started, or started anew."""


class Reader:
    """`tail`: lines of each pod to begin with."""

    def __init__(self, client: Client, namespace: str, tail: int) -> None:
        self._client = client
        self._namespace = namespace
        self._tail = tail

    def _logs(self, pods: Callable[[], list[Pod]]) -> dict[str, Log]:
        return {pod.metadata.name: _ReplicaLog(self._client, self._namespace, pod, pods) for pod in pods()}

    async def last(self, pods: list[Pod]) -> list[ReplicaLogLine]:
        """The last lines of each, those before a restart too, by time."""
        return [ReplicaLogLine.of(*each) for each in await last_of_each(self._logs(lambda: pods), self._tail)]

    async def follow(
        self, pods: Callable[[], list[Pod]], changes: Changes, *, until_ended: bool
    ) -> AsyncGenerator[ReplicaLogLine, None]:
        """The last lines, then those that come, of pods that come too. `pods` tells which there are, `changes` when to
        look again. `until_ended`: it ends with them."""

        async def current() -> dict[str, Log]:
            return self._logs(pods)

        async with aclosing(follow_all(current, None if until_ended else changes.next, self._tail)) as lines:
            async for each in lines:
                yield ReplicaLogLine.of(*each)


class _ReplicaLog(Log):
    """The app's container across its restarts, for as long as the pod is among `pods`."""

    def __init__(self, client: Client, namespace: str, pod: Pod, pods: Callable[[], list[Pod]]) -> None:
        self._name, self._pods, self._opened = pod.metadata.name, pods, dt.datetime.now(dt.UTC)
        container = next((each.name for each in pod.spec.containers if each.name != PROXY), "")
        restarted = any(each.restart_count for each in pod.status.container_statuses if each.name != PROXY)
        self._runs = [
            ContainerLog(client, namespace, self._name, container, previous=previous, lost=node_lost(pod))
            for previous in ((True, False) if restarted else (False,))
        ]

    def read(self, *, tail: int | None = None, since: dt.datetime | None = None) -> Lines:
        return last(self._read(tail), tail)

    async def _read(self, tail: int | None) -> Lines:
        try:
            for run in self._runs:
                try:
                    async for line in run.read(tail=tail):
                        yield line
                except LogUnavailable as error:
                    if not error.gone:  # Otherwise the container has not started, or was removed.
                        raise
        except LogUnavailable as error:
            yield unavailable(self._name, str(error), self._opened)

    async def follow(self, *, tail: int | None = None, since: dt.datetime | None = None) -> Lines:
        cursor, start = Cursor(), self._opened if tail == 0 else None
        while any(pod.metadata.name == self._name for pod in self._pods()):
            since = cursor.since or start
            with contextlib.suppress(LogUnavailable):
                async for line in cursor.unread(self._runs[-1].follow(tail=None if since else tail, since=since)):
                    if start is None or line.timestamp > start:
                        yield line
            await asyncio.sleep(AGAIN_SECONDS)
