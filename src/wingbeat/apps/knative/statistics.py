"""The cold starts, restarts and memory of an app's pods, and the revision that the gateway's requests reach."""

from __future__ import annotations

import datetime as dt
import math
import time

import msgspec

from wingbeat.apps.backend import AppId
from wingbeat.apps.knative.objects import OWNER, Object
from wingbeat.apps.knative.observed_status import PROXY, replica
from wingbeat.apps.recorder import Memory, Recorder
from wingbeat.apps.statistics import Restart
from wingbeat.kubernetes import ApiError, Client, Unreachable
from wingbeat.kubernetes.pod_metrics import read_pod_metrics
from wingbeat.plugins.common.quantities import parse_quantity
from wingbeat.plugins.pod import Pod

MEMORY_SECONDS, MEMORY_TIMEOUT = 15.0, 2.0
"""metrics-server's resolution, and how long a page waits for it."""


class _Counted(msgspec.Struct):
    revision: int
    started: bool = False
    ends: int = 0
    failed: bool = False


class PodStatistics:
    """Compares the pods of one namespace with what it has recorded of each, so a repeated update counts nothing."""

    def __init__(self, client: Client, namespace: str, recorder: Recorder) -> None:
        self._client, self._namespace, self._recorder = client, namespace, recorder
        self._pods: dict[AppId, dict[str, _Counted]] = {}
        self._memory: Memory = {}
        self._measured_at = -math.inf
        recorder.memory_probes.append(self._measure)

    def update(self, app: AppId, service: Object, revisions: list[Object], pods: list[Pod]) -> None:
        self._recorder.track(app)
        numbers = {each.metadata.name: each.number for each in revisions}
        serving = {numbers.get(each.revision_name, 0) for each in service.status.traffic if each.percent}
        serving = serving or {max(numbers.values(), default=0)}
        # Knative splits traffic behind the gateway, and its response does not name the revision.
        self._recorder.redirect(app, 0, serving.pop() if len(serving) == 1 else 0)
        before, counted = self._pods.get(app, {}), {}
        for pod in pods:
            counted[pod.metadata.name] = before.get(pod.metadata.name) or _Counted(replica(app, pod).revision)
        self._pods[app] = counted
        for pod in pods:
            own = counted[pod.metadata.name]
            if pod.metadata.deletion_timestamp is None:
                self._count_ends(app, pod, own)
                self._count_start(app, pod, own, [x for x in pods if counted[x.metadata.name].revision == own.revision])

    def remove(self, app: AppId) -> None:
        if self._pods.pop(app, None) is not None:
            self._recorder.forget(app)

    def _count_start(self, app: AppId, pod: Pod, counted: _Counted, peers: list[Pod]) -> None:
        ready_at, created = _ready_at(pod), pod.metadata.creation_timestamp
        if counted.started or ready_at is None or created is None:
            return
        counted.started = True
        first = min((at, each.metadata.name) for each in peers if (at := _ready_at(each)))
        if first[1] == pod.metadata.name and not counted.ends:
            self._recorder.cold_start(app, counted.revision, ready_at.timestamp(), (ready_at - created).total_seconds())

    def _count_ends(self, app: AppId, pod: Pod, counted: _Counted) -> None:
        def record(at: dt.datetime | None, cause: str, message: str, count: int = 1) -> None:
            restart = Restart(at=at or dt.datetime.now(dt.UTC), replica=pod.metadata.name, cause=cause, message=message)
            self._recorder.restart(app, counted.revision, restart, count)

        if pod.status.phase == "Failed":
            if not counted.failed:
                ready = pod.status.condition("Ready")
                at = ready.last_transition_time if ready else None
                record(at, "Evicted" if pod.status.reason == "Evicted" else "Lost", pod.status.message)
            counted.failed = True
            return
        own = next((each for each in pod.status.container_statuses if each.name != PROXY), None)
        if own is None or (last := own.state.terminated or own.last_state.terminated) is None:
            return
        # The kubelet raises the count only when it starts the next container.
        ends = own.restart_count + (own.state.running is None)
        if ends > counted.ends + 1:
            at = last.started_at if counted.ends or counted.started else pod.metadata.creation_timestamp
            record(at, "Unknown", "Kubernetes keeps only the last exit of a container", ends - counted.ends - 1)
        if ends > counted.ends:
            counted.ends = ends
            if last.reason == "OOMKilled":
                record(last.finished_at, "OutOfMemory", "it exceeded its memory limit")
            else:
                cause = "Crashed" if last.exit_code else "Exited"
                record(last.finished_at, cause, f"its process exited with code {last.exit_code}")

    async def _measure(self) -> Memory:
        """Empty without metrics-server."""
        owners = {name: (app, each.revision) for app, pods in self._pods.items() for name, each in pods.items()}
        if owners and time.monotonic() - self._measured_at > MEMORY_SECONDS:
            largest: dict[tuple[AppId, int], int] = {}
            try:
                for pod in await read_pod_metrics(self._client, self._namespace, MEMORY_TIMEOUT, labels=OWNER):
                    sizes = [parse_quantity(each.usage.memory) for each in pod.containers or () if each.name != PROXY]
                    if sizes and (key := owners.get(pod.metadata.name)):
                        largest[key] = max(int(sum(sizes)), largest.get(key, 0))
            except (ApiError, Unreachable, msgspec.DecodeError, ValueError):
                largest = {}
            self._memory, self._measured_at = largest, time.monotonic()
        return {key: self._memory[key] for key in owners.values() if key in self._memory}


def _ready_at(pod: Pod) -> dt.datetime | None:
    ready = pod.status.condition("Ready")
    serves = ready is not None and ready.status == "True" and pod.metadata.deletion_timestamp is None
    return ready.last_transition_time if ready and serves else None
