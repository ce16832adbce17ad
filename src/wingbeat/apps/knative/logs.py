"""What the pods of an app have printed, and print."""

from __future__ import annotations

import asyncio
import datetime as dt
import heapq
from collections.abc import AsyncGenerator, Callable
from contextlib import aclosing

from wingbeat.apps.backend import ReplicaLogLine
from wingbeat.apps.changes import Changes
from wingbeat.apps.knative.objects import PODS
from wingbeat.apps.knative.sight import PROXY
from wingbeat.execution.credentials import redact
from wingbeat.kubernetes import ApiError, Client, Unreachable
from wingbeat.plugins.pod import Pod

SILENCE_SECONDS = 3600.0
AGAIN_SECONDS = 1.0
"""Before a log is asked for again whose container has not started, or started anew."""


class Reader:
    """`tail`: lines of each pod to begin with."""

    def __init__(self, client: Client, namespace: str, tail: int) -> None:
        self._client = client
        self._namespace = namespace
        self._tail = tail

    async def last(self, pods: list[Pod]) -> list[ReplicaLogLine]:
        """The last lines of each, those before a restart too, by time."""
        found = await asyncio.gather(*[self._whole(pod) for pod in pods if self._tail])
        return list(heapq.merge(*found, key=lambda line: line.at))

    async def _whole(self, pod: Pod) -> list[ReplicaLogLine]:
        restarted = any(each.restart_count for each in pod.status.container_statuses if each.name != PROXY)
        lines: list[ReplicaLogLine] = []
        for previous in (True, False) if restarted else (False,):
            lines.extend([line async for line in self._lines(pod, previous=previous)])
        return lines[-self._tail :]

    async def _lines(
        self, pod: Pod, *, previous: bool = False, follow: bool = False, since: dt.datetime | None = None
    ) -> AsyncGenerator[ReplicaLogLine, None]:
        """None where the container has not started, or is gone."""
        names = [each.name for each in pod.status.container_statuses if each.name != PROXY]
        query = {"timestamps": "true", **({"container": names[0]} if names else {})}
        if previous:
            query["previous"] = "true"
        if follow:
            query["follow"] = "true"
        if since is not None:
            query["sinceTime"] = since.strftime("%Y-%m-%dT%H:%M:%SZ")
        else:
            query["tailLines"] = str(self._tail)
        path = PODS.path(self._namespace, pod.metadata.name, "log")
        try:
            lines = self._client.lines(path, query, silence=SILENCE_SECONDS)
            async with aclosing(lines) as each:
                async for line in each:
                    parsed = _parse(pod.metadata.name, line)
                    if since is None or parsed.at > since:
                        yield parsed
        except (ApiError, Unreachable):
            return

    async def follow(
        self, pods: Callable[[], list[Pod]], changes: Changes, *, until_ended: bool
    ) -> AsyncGenerator[ReplicaLogLine, None]:
        """The last lines, then those that come, of pods that come too. `pods` tells which there are, `changes` when to
        look again. `until_ended`: it ends with them."""
        now, begin = dt.datetime.now(dt.UTC), dt.datetime.fromtimestamp(0, dt.UTC)
        shown = dict.fromkeys([pod.metadata.name for pod in pods()], now)
        for old in await self.last(pods()):
            shown[old.replica] = old.at
            yield old
        lines: asyncio.Queue[ReplicaLogLine | None] = asyncio.Queue(1000)
        tasks: dict[str, asyncio.Task[None]] = {}

        async def pump(pod: Pod, since: dt.datetime) -> None:
            name = pod.metadata.name
            while any(each.metadata.name == name for each in pods()):
                async for line in self._lines(pod, follow=True, since=since):
                    since = line.at
                    await lines.put(line)
                await asyncio.sleep(AGAIN_SECONDS)

        async def look() -> None:
            while True:
                there = pods()
                for pod in there:
                    if pod.metadata.name not in tasks:
                        # Those that were there have been shown; of new ones every line counts.
                        since = shown.get(pod.metadata.name, begin)
                        tasks[pod.metadata.name] = asyncio.create_task(pump(pod, since))
                if until_ended and not there:
                    await asyncio.gather(*tasks.values())
                    await lines.put(None)
                    return
                await changes.next()

        looking = asyncio.create_task(look())
        try:
            while (line := await lines.get()) is not None:
                yield line
        finally:
            for task in (looking, *tasks.values()):
                task.cancel()
            await asyncio.gather(looking, *tasks.values(), return_exceptions=True)


def _parse(replica: str, line: bytes) -> ReplicaLogLine:
    """A line as the kubelet gives it: a time with nanoseconds, a blank, the text."""
    stamp, _, text = line.decode(errors="replace").partition(" ")
    try:
        at = dt.datetime.fromisoformat(stamp[:26].rstrip("Z") + "+00:00")
    except ValueError:
        at, text = dt.datetime.fromtimestamp(0, dt.UTC), f"{stamp} {text}"
    return ReplicaLogLine(replica, at, redact(text))
