"""Restarts, cold starts and memory from the status of pods."""

import datetime as dt
import json
import time
from unittest import mock

import msgspec
import pytest

from wingbeat.apps.backend import AppId
from wingbeat.apps.knative.objects import NUMBER, Object
from wingbeat.apps.knative.statistics import PodStatistics
from wingbeat.apps.recorder import Recorder
from wingbeat.kubernetes import Unreachable
from wingbeat.plugins.pod import Pod

APP, START = AppId("org", "shop", "development", "web"), int(time.time())
RUNNING, WAITING = {"running": {}}, {"waiting": {"reason": "CrashLoopBackOff"}}


def at(seconds):
    return dt.datetime.fromtimestamp(START + seconds, dt.UTC).isoformat()


def ended(code, reason="Error"):
    return {"terminated": {"exitCode": code, "reason": reason, "startedAt": at(5), "finishedAt": at(9)}}


def pod(name="a", state=RUNNING, last=None, restarts=0, ready=None, deleted=None, **status):
    own = {"name": "app", "state": state, "lastState": last or {}, "restartCount": restarts}
    conditions = [{"type": "Ready", "status": "True", "lastTransitionTime": at(ready)}] if ready else []
    metadata = {"name": name, "labels": {NUMBER: "1"}, "creationTimestamp": at(0), "deletionTimestamp": deleted}
    status |= {"conditions": conditions, "containerStatuses": [{"name": "queue-proxy", "restartCount": 7}, own]}
    return msgspec.convert({"metadata": metadata, "status": status}, Pod)


class Namespace:
    def __init__(self):
        self.now, self.client = START, mock.AsyncMock()
        self.recorder = Recorder(lambda: self.now)
        self.recorder.counts_responses = True
        self.statistics = PodStatistics(self.client, "team", self.recorder)

    def see(self, *pods, percents=(100,)):
        numbers = range(1, len(percents) + 1)
        traffic = [{"revisionName": f"web-{n}", "percent": percents[n - 1]} for n in numbers]
        marks = [{"name": f"web-{n}", "labels": {NUMBER: str(n)}, "annotations": {NUMBER: str(n)}} for n in numbers]
        revisions = [msgspec.convert({"metadata": each}, Object) for each in marks]
        self.statistics.update(APP, msgspec.convert({"status": {"traffic": traffic}}, Object), revisions, list(pods))
        return self.recorder.statistics(APP, [1]).revisions[-1]


@pytest.fixture
def namespace():
    return Namespace()


def test_each_end_of_a_container_counts_once_with_its_cause(namespace):
    oom = ended(137, "OOMKilled")
    for each in (pod(state=ended(3)), pod(state=WAITING, last=ended(3)), pod(last=ended(3), restarts=1)):
        assert namespace.see(each).restarts == {"Crashed": 1}
    assert namespace.see(pod(last=oom, restarts=2)).restarts == {"Crashed": 1, "OutOfMemory": 1}
    assert namespace.see(pod(state=ended(143), restarts=2, deleted=at(20))).last_restart.cause == "OutOfMemory"
    for _ in range(2):
        assert namespace.see(pod("b", phase="Failed", reason="Evicted")).restarts["Evicted"] == 1


def test_a_new_server_finds_earlier_restarts_and_a_deleted_app_is_forgotten(namespace):
    found = namespace.see(pod(last=ended(1), restarts=3, ready=30))
    assert (found.restarts, found.cold_starts) == ({"Unknown": 2, "Crashed": 1}, 0)
    namespace.statistics.remove(APP)
    assert namespace.recorder.dump() == []


def test_only_the_first_ready_pod_is_a_cold_start(namespace):
    for pods in ([pod()], [pod(ready=4)], [pod(ready=4), pod("b", ready=9)], [pod("b", ready=9)], []):
        namespace.see(*pods)
    found = namespace.see(pod("c", ready=8))
    assert (found.cold_starts, found.cold_start_seconds) == (2, 6)


def test_requests_have_a_revision_only_while_traffic_is_not_split(namespace):
    for percents in ((100, 0), (90, 10), (0, 100)):
        namespace.see(percents=percents)
        namespace.now += 10
    for seconds, status in ((0, 200), (15, 201), (25, 202)):
        namespace.recorder.responses(APP, 0, START + seconds, status, 1)
    found = {each.revision: each.responses for each in namespace.recorder.statistics(APP).revisions}
    assert found == {1: {"200": 1}, 0: {"201": 1}, 2: {"202": 1}}


async def test_memory_is_that_of_the_largest_replica_without_the_sidecar(namespace):
    def usage(name, size):
        sizes = {"app": size, "queue-proxy": "1Gi"}
        containers = [{"name": name, "usage": {"memory": size}} for name, size in sizes.items()]
        return {"metadata": {"name": name}, "timestamp": at(0), "containers": containers}

    without = Namespace()
    without.client.request.side_effect = Unreachable("no response")
    namespace.client.request.return_value = json.dumps({"items": [usage("a", "2Mi"), usage("b", "1Mi")]})
    for each, expected in ((namespace, 2 << 20), (without, None)):
        each.see(pod("a"), pod("b"))
        await each.recorder.refresh()
        assert each.see(pod("a"), pod("b")).memory_bytes == expected
