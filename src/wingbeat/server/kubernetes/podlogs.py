"""The logs of attempts on a cluster: those of pods, read from the API server while the pod is there, or of jobs."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import AsyncGenerator, AsyncIterator, Callable, Sequence
from contextlib import aclosing
from typing import TYPE_CHECKING

import msgspec
from flyteidl2.core.execution_pb2 import LogContext

from wingbeat.control import LogLine
from wingbeat.kubernetes import ApiError, Client, Resource, Unreachable
from wingbeat.resources import ActionId
from wingbeat.server.kubernetes.joblogs import JobLogs, own_lines, parse_line

if TYPE_CHECKING:
    from wingbeat.plugins.pod import Pod

PODS = Resource("", "v1", "pods")
BATCH = 200
NOT_STARTED_POLL = 0.5
"""Seconds between two tries to read the log of a container that has not started."""
SILENCE_SECONDS = 3600.0


class _List(msgspec.Struct):
    items: list[msgspec.Raw]


_items = msgspec.json.Decoder(_List)


class PodLogs:
    """Of the pods of one namespace. Once a pod is gone, `jobs` has its log."""

    def __init__(self, client: Client, namespace: str, jobs: JobLogs) -> None:
        self._client = client
        self._namespace = namespace
        self._jobs = jobs
        self.shared_place: Callable[[ActionId, int], str] = lambda id, attempt: ""
        """The pod that an attempt shares with others, where that is known; else it is searched for."""

    async def available(self, id: ActionId, attempt: int) -> bool:
        return (
            await self._pod(id, attempt) is not None
            or await self._jobs.available(id, attempt)
            or await self._shared(id, attempt) is not None
        )

    async def read(self, id: ActionId, attempt: int, *, follow: bool) -> AsyncIterator[LogLine]:
        """Every line of the primary container, oldest first; with `follow` also those to come, until it has ended."""
        served = False
        while (pod := await self._pod(id, attempt)) is not None:
            try:
                async for line in self._lines(pod, follow=follow):
                    served = True
                    yield line
                break
            except ApiError as error:
                # 400: the container waits to start.
                if error.status != 400 or not follow or pod.finished:
                    break
            except Unreachable:
                break
            await asyncio.sleep(NOT_STARTED_POLL)
        if served:
            return
        if await self._jobs.available(id, attempt):
            async for line in self._jobs.read(id, attempt):
                yield line
            return
        if pod is None and (pod := await self._shared(id, attempt)) is not None:
            with contextlib.suppress(ApiError, Unreachable):
                async for line in self._own_lines(pod, id, attempt, follow=follow):
                    yield line

    async def _lines(self, pod: Pod, *, follow: bool) -> AsyncGenerator[LogLine, None]:
        container = pod.metadata.annotations.get("primary_container_name", "")
        query = {"timestamps": "true", **({"container": container} if container else {})}
        if follow:
            query["follow"] = "true"
        path = PODS.path(self._namespace, pod.metadata.name, "log")
        lines = self._client.lines(path, query, silence=SILENCE_SECONDS)
        async with aclosing(lines) as each:
            async for line in each:
                yield parse_line(line)

    async def _own_lines(self, pod: Pod, id: ActionId, attempt: int, *, follow: bool) -> AsyncGenerator[LogLine, None]:
        """Those of one action out of a pod that it shares."""
        from wingbeat.plugins.shared_pods import SharedLines, log_number

        own = SharedLines(log_number(id, attempt))
        async with aclosing(self._lines(pod, follow=follow)) as lines:
            async for line in lines:
                for part in own_lines(own, line):
                    yield part
                if own.over:
                    return

    async def _shared(self, id: ActionId, attempt: int) -> Pod | None:
        """The pod that the attempt shares, or has shared, with others."""
        from wingbeat.plugins.pod import LABEL_POOL

        place = self.shared_place(id, attempt)
        pods = await self._listed(f"{LABEL_POOL},project={id.project},domain={id.domain}")
        if place:
            return next((pod for pod in pods if pod.metadata.name == place), None)
        for pod in pods:
            with contextlib.suppress(ApiError, Unreachable):
                async with aclosing(self._own_lines(pod, id, attempt, follow=False)) as lines:
                    async for _ in lines:
                        return pod
        return None

    async def lines(
        self, id: ActionId, attempt: int, *, follow: bool, last: int = 0
    ) -> AsyncIterator[Sequence[LogLine]]:
        """The same in batches; `last` begins that many lines before the end of what is there now."""
        batch: list[LogLine] = []
        async for line in self.read(id, attempt, follow=follow):
            batch.append(line)
            if follow or (not last and len(batch) >= BATCH):
                yield batch
                batch = []
            elif last and len(batch) > last:
                del batch[0]
        if batch:
            yield batch

    async def _pod(self, id: ActionId, attempt: int) -> Pod | None:
        """The pod of the attempt; of a job that has several, the one that the task runs in."""
        from wingbeat.plugins.operators import telling
        from wingbeat.plugins.pod.names import label_value

        labels = {
            "project": id.project,
            "domain": id.domain,
            "run": label_value(id.run),
            "action": label_value(id.action),
        }
        selector = ",".join(f"{name}={value}" for name, value in labels.items()) + f",attempt={attempt}"
        return telling(await self._listed(selector))

    async def _listed(self, selector: str) -> list[Pod]:
        from wingbeat.plugins.pod import decode_pod

        try:
            body = await self._client.request("GET", PODS.path(self._namespace), query={"labelSelector": selector})
        except (ApiError, Unreachable):
            return []
        return list(map(decode_pod, _items.decode(body).items))


def log_context(pods: Sequence[Pod], namespace: str) -> LogContext | None:
    """By which Flyte's control plane finds the log of an attempt that has these pods."""
    from wingbeat.plugins.operators import telling
    from wingbeat.plugins.pod import primary_of

    own = telling(pods)
    if own is None:
        return None
    context = LogContext(primary_pod_name=own.metadata.name)
    for pod in pods:
        part = context.pods.add(namespace=namespace, pod_name=pod.metadata.name, primary_container_name=primary_of(pod))
        for statuses, containers in (
            (pod.status.init_container_statuses, part.init_containers),
            (pod.status.container_statuses, part.containers),
        ):
            for each in statuses:
                container, state = containers.add(container_name=each.name), each.state.terminated or each.state.running
                if state is not None and state.started_at is not None:
                    container.process.container_start_time.FromDatetime(state.started_at)
                if each.state.terminated is not None and each.state.terminated.finished_at is not None:
                    container.process.container_end_time.FromDatetime(each.state.terminated.finished_at)
    return context
