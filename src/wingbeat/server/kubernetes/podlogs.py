"""Finds the launches of an attempt on a cluster: in pods that still exist, and in the archive."""

from __future__ import annotations

import asyncio
import contextlib
import datetime as dt
from collections.abc import Callable, Sequence
from functools import partial

from flyteidl2.core.execution_pb2 import LogContext

from wingbeat.database import Records
from wingbeat.kubernetes import ApiError, Client, Gone, Unreachable, list_page
from wingbeat.logs import AttemptLogs, Log, LogUnavailable
from wingbeat.logs.archive import JobLogs, format_line
from wingbeat.logs.base import EPOCH, FindMasks, LogLine
from wingbeat.logs.folder import attempt_ended
from wingbeat.logs.launches import ContinuedLog, Launch, LaunchesLog
from wingbeat.logs.pods import PODS as PODS
from wingbeat.logs.pods import ContainerLog
from wingbeat.logs.shared import SharedLog, log_number
from wingbeat.plugins.operators.pods import rank, telling
from wingbeat.plugins.pod import LABEL_GENERATION, LABEL_HELPER, LABEL_POOL, Pod, decode_pod, label_value, primary_of
from wingbeat.plugins.pod.classify import SLOW_INIT
from wingbeat.plugins.pod.launches import Launched
from wingbeat.plugins.pod.masking import SecretMasks
from wingbeat.plugins.pod.nodes import node_lost
from wingbeat.resources import ActionId, AttemptRecord
from wingbeat.server.kubernetes.log_masks import PodLogMasks
from wingbeat.storage import StorageUnavailable

LIST_SECONDS = 5.0
"""After this, a log is served from the pods or the archive alone."""
SETTLE_SECONDS = 3.0
"""How long a reader waits for the end of a log that the leader is about to store."""
CLOCK_SKEW = dt.timedelta(minutes=5)


class PodLogs(AttemptLogs):
    """Of the pods of one namespace. With `records`, a followed log goes on across relaunches, and a missing one is
    reported."""

    def __init__(
        self,
        client: Client,
        namespace: str,
        jobs: JobLogs,
        records: Records | None = None,
        *,
        masks: SecretMasks | None = None,
        shared_place: Callable[[ActionId, int], str] = lambda id, attempt: "",
        project_namespace: Callable[[str], str] | None = None,
    ) -> None:
        self._client = client
        self._namespace = namespace
        self._jobs = jobs
        self._records = records
        self.masks = masks or SecretMasks(client)
        self.shared_place = shared_place
        """The pod that an attempt shares with others, where that is known before its record says so."""
        self.project_namespace = project_namespace or (lambda project: namespace)
        """The same for its namespace."""

    async def available(self, id: ActionId, attempt: int) -> bool:
        return bool(await self._launches(id, attempt, pending=True))

    def open(self, id: ActionId, attempt: int) -> Log:
        ended = partial(attempt_ended, self._records, id, attempt) if self._records else None
        return LaunchesLog(partial(self._launches, id, attempt), ended)

    async def _launches(self, id: ActionId, attempt: int, *, pending: bool = False) -> list[Launch]:
        """With `pending`, also those whose container has not started."""
        attempts = await self._records.attempts(id) if self._records else []
        record = next((each for each in attempts if each.attempt == attempt), None)
        last = record.pod if record else None
        if (namespace := (last and last.namespace) or self.project_namespace(id.project)) != self._namespace:
            other = PodLogs(
                self._client, namespace, self._jobs, self._records, masks=self.masks, shared_place=self.shared_place
            )
            return await other._launches(id, attempt, pending=pending)
        (pods, api_problem), (launches, storage_problem) = await asyncio.gather(
            self._pods(id, attempt, last.name if last else ""), self._archived(id, attempt)
        )
        growing = {pod.metadata.name for pod in pods if _is_growing(pod, record)}
        launches = await self._settled(id, attempt, launches, growing)
        present = {pod.metadata.name for pod in pods}
        for at, launch in enumerate(launches):
            if not (launch.complete or launch.pod in present or api_problem):
                launches[at] = launch._replace(copies=[ContinuedLog(launch.copies[0])])
        for pod in pods:
            if pending or started_container(pod) or _held_up_by_init(pod):
                self._add(launches, pod, id, attempt, record)
        launches.sort(key=lambda launch: launch.started)
        since = (record.started_at if record else None) or EPOCH
        relaunched = any(label_number(pod, LABEL_GENERATION) >= attempt for pod in pods)
        if storage_problem and (relaunched or not pods) and (last or not self._records):
            launches.insert(0, Launch(since, "", (), f"the archive cannot be read: {storage_problem}"))
        elif last and last.container_id and not any(each.pod in (last.name, "") for each in launches):
            gone = "the pod was deleted, and the storage has no copy"
            launches.append(Launch(last.created_at or since, last.name, (), api_problem or gone))
            launches.sort(key=lambda launch: launch.started)
        return launches

    async def _settled(self, id: ActionId, attempt: int, launches: list[Launch], growing: set[str]) -> list[Launch]:
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(SETTLE_SECONDS):
                while not all(each.complete or each.pod in growing for each in launches):
                    await asyncio.sleep(0.1)
                    launches = (await self._archived(id, attempt))[0] or launches
        return launches

    def _add(self, launches: list[Launch], pod: Pod, id: ActionId, attempt: int, record: AttemptRecord | None) -> None:
        """A pod whose log is also archived is one launch with two copies."""
        name, shared = pod.metadata.name, LABEL_POOL in pod.metadata.labels
        started, ended = pod.metadata.creation_timestamp or EPOCH, pod.ended(started_container(pod))
        masks = PodLogMasks(pod, self._namespace, self.masks, id.run_id)
        live: Log = container_log(self._client, self._namespace, pod, None if shared else masks)
        if shared:
            began = record.started_at if record else None
            live = SharedLog(live, log_number(id, attempt), began and began - CLOCK_SKEW, masks)
            started = max([started, began or EPOCH, *(each.started for each in launches if each.pod != name)])
        copies = [live]
        for archived in [each for each in launches if each.pod == name and (shared or each.started == started)][-1:]:
            launches.remove(archived)
            # The archive comes first, because the kubelet may have rotated the log.
            (stored,) = archived.copies
            copies = [ContinuedLog(stored, live) if ended and not archived.complete else stored, live]
        launches.append(Launch(started, name, copies, ended=ended, container=logged_container(pod)))

    async def _archived(self, id: ActionId, attempt: int) -> tuple[list[Launch], str]:
        try:
            async with asyncio.timeout(LIST_SECONDS):
                return await self._jobs.launches(id, attempt), ""
        except (StorageUnavailable, TimeoutError) as error:
            return [], str(error) or "the storage does not respond"

    async def _pods(self, id: ActionId, attempt: int, recorded: str) -> tuple[list[Pod], str]:
        """Those with the task's own log, oldest first, or why they cannot be listed."""
        scope = f"project={id.project},domain={id.domain}"
        own = f"{scope},run={label_value(id.run)},action={label_value(id.action)},attempt={attempt}"
        try:
            async with asyncio.timeout(LIST_SECONDS):
                found = await self._list(own)
                pods = [pod for pod in found if has_task_log(pod)] or list(filter(None, [telling(found)]))
                if not found and (place := self.shared_place(id, attempt) or recorded):
                    pods = await self._list(f"{LABEL_POOL},{scope}", f"metadata.name={place}")
                elif not found and self._records is None:
                    pods = await self._search(await self._list(f"{LABEL_POOL},{scope}"), log_number(id, attempt))
        except (ApiError, Gone, Unreachable, TimeoutError) as error:
            return [], str(error) or "the API server does not respond"
        return sorted(pods, key=lambda pod: label_number(pod, LABEL_GENERATION)), ""

    async def _list(self, labels: str, fields: str = "") -> list[Pod]:
        page = await list_page(self._client, PODS.path(self._namespace), labels=labels, fields=fields, limit=0)
        return list(map(decode_pod, page.items))

    async def _search(self, pods: list[Pod], number: int) -> list[Pod]:
        for pod in pods:
            log = SharedLog(container_log(self._client, self._namespace, pod), number)
            with contextlib.suppress(LogUnavailable):
                if [line async for line in log.read(tail=1)]:
                    return [pod]
        return []


def _is_growing(pod: Pod, attempt: AttemptRecord | None) -> bool:
    """Whether it may still print lines of the attempt."""
    has_left = LABEL_POOL in pod.metadata.labels and attempt is not None and attempt.ended_at is not None
    return not (has_left or pod.ended(started_container(pod)))


def started_container(pod: Pod) -> str:
    """The one with the task's log; empty if it has not started."""
    statuses, primary = pod.status.container_statuses, primary_of(pod)
    own = [each for each in statuses if each.name == primary] or statuses
    return next((each.name for each in own if each.state.running or each.ended), "")


def logged_container(pod: Pod) -> str:
    """The same, or else the init container that keeps it from starting."""
    return started_container(pod) or (init.name if (init := pod.blocking_init) else "")


def _held_up_by_init(pod: Pod) -> bool:
    if (init := pod.blocking_init) is None:
        return False
    since = init.state.running.started_at if init.state.running else None
    return since is None or (dt.datetime.now(dt.UTC) - since).total_seconds() >= SLOW_INIT


def container_log(client: Client, namespace: str, pod: Pod, masks: FindMasks | None = None) -> ContainerLog:
    name, heading = logged_container(pod), b""
    if name and not started_container(pod):
        text = f"[the task has not started; this is the output of the init container {name}]"
        heading = format_line(LogLine(pod.metadata.creation_timestamp or EPOCH, "user", text))
    return ContainerLog(client, namespace, pod.metadata.name, name, lost=node_lost(pod), masks=masks, heading=heading)


def has_task_log(pod: Pod) -> bool:
    """Of a job's pods, only the one of rank 0 that runs the task."""
    return LABEL_HELPER not in pod.metadata.labels and rank(pod.metadata.labels) == 0


def label_number(found: Launched, label: str) -> int:
    text = found.metadata.labels.get(label, "")
    return int(text) if text.isdecimal() else 0


def log_context(pods: Sequence[Pod], namespace: str) -> LogContext | None:
    """By which Flyte's control plane finds the log of an attempt that has these pods."""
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
