"""The status of a new revision while Knative has not given up on it."""

import datetime as dt
import json

import pytest

from wingbeat.apps.backend import AppId, ReplicaState, RevisionPhase
from wingbeat.apps.conditions import Status, Told, extend, judge, with_cause
from wingbeat.apps.knative import objects, observed_status
from wingbeat.apps.overview import state_of
from wingbeat.plugins.pod import decode_pod

CRASH = {"terminated": {"exitCode": 1, "message": "No module named 'pandas'\n"}}
BACKOFF = {"waiting": {"reason": "CrashLoopBackOff"}}
NUMBERED = {"name": "web", "labels": {objects.NUMBER: "1", observed_status.REVISION: "web"}}


def pod(state, restarts=0):
    container = {"name": "app", "state": state, "restartCount": restarts, "lastState": CRASH if restarts else {}}
    body = {"metadata": NUMBERED, "status": {"phase": "Running", "containerStatuses": [container]}}
    return decode_pod(json.dumps(body).encode())


def status(*pods, ready="Unknown", reason="Deploying", message=""):
    condition = {"type": "Ready", "status": ready, "reason": reason, "message": message}
    revision = objects.decode(json.dumps({"metadata": NUMBERED, "status": {"conditions": [condition]}}).encode())
    (found,) = observed_status.see(
        AppId("local", "shop", "development", "web"), objects.Object(), [revision], pods
    ).revisions
    return found.phase, found.message


@pytest.mark.parametrize("state", [CRASH, BACKOFF, {"running": {}}])
def test_a_crash_loop_fails_it_at_every_point_of_the_loop(state):
    assert status(pod(state, restarts=2)) == (RevisionPhase.FAILED, "it exited with code 1:\nNo module named 'pandas'")


def test_a_crash_loop_does_not_pause_while_the_apps_container_runs_and_counts_as_ready():
    app = {"name": "app", "ready": True, "state": {"running": {}}, "restartCount": 2, "lastState": CRASH}
    containers = [app, {"name": observed_status.PROXY, "ready": False}]
    body = {"metadata": NUMBERED, "status": {"phase": "Running", "containerStatuses": containers}}
    assert status(decode_pod(json.dumps(body).encode()), ready="True")[0] is RevisionPhase.FAILED


@pytest.mark.parametrize("restarts", [1, 2])
def test_output_that_the_kubelet_has_cut_begins_with_a_whole_line(restarts, monkeypatch):
    monkeypatch.setitem(CRASH, "terminated", {"exitCode": 1, "message": "x" * 2048 + "\nKeyError: 1"})
    assert status(pod(BACKOFF, restarts))[1].endswith("it exited with code 1:\nKeyError: 1")


@pytest.mark.parametrize("stand_in", ["", "revision 1 keeps serving; "])
def test_a_rollout_that_knative_gives_up_keeps_its_cause(stand_in):
    cause, late = 'ImagePullBackOff: Back-off pulling image "web:2"', "ProgressDeadlineExceeded: Initial scale"
    starting = Told(Status.DEPLOYMENT_STATUS_DEPLOYING, message=stand_in)
    failed, history = Told(Status.DEPLOYMENT_STATUS_FAILED, message=stand_in + late), []
    for told in (Told(Status.DEPLOYMENT_STATUS_DEPLOYING, message=stand_in + cause), failed, starting, failed):
        kept = with_cause(history[-1], told, 2) if history else told
        history = extend(history, kept, dt.datetime.now(dt.UTC), revision=2, deployment_id="")
    assert (history[-1].note, history[-1].substate) == (
        f"{stand_in}{late}; until then: {cause}",
        Status.IMAGE_PULL_ERROR,
    )
    assert with_cause(history[-1], failed, 3) == failed


def test_a_memory_kill_is_named():
    killed = {"terminated": {"exitCode": 137, "reason": "OOMKilled"}}
    assert "memory limit" in status(pod(killed, restarts=2), ready="False", reason="ExitCode137")[1]


def test_knatives_report_of_a_first_exit_counts_only_without_a_pod():
    assert status(pod({"running": {}}, restarts=1), ready="False", reason="ExitCode1")[0] is RevisionPhase.DEPLOYING
    assert status(ready="False", reason="ExitCode1")[0] is RevisionPhase.FAILED


def test_one_restart_or_one_bad_replica_of_two_does_not():
    assert status(pod(BACKOFF, restarts=1))[0] is RevisionPhase.DEPLOYING
    assert status(pod(BACKOFF, restarts=5), pod({"running": {}}))[0] is RevisionPhase.DEPLOYING


def test_a_running_replica_that_is_not_ready_points_at_its_port():
    assert status(pod({"running": {}})) == (RevisionPhase.DEPLOYING, "waiting for the app to respond on its port")


def test_waiting_for_a_node_is_no_failure():
    found = status(ready="False", reason="Unschedulable", message="Insufficient cpu")
    assert found == (RevisionPhase.DEPLOYING, "Insufficient cpu")


@pytest.mark.parametrize(("healthy", "state"), [(0, "starting"), (1, "running")])
def test_a_replica_on_a_lost_node_is_not_counted_and_its_node_is_named(healthy, state):
    def decoded(decode, **body):
        return decode(json.dumps({"metadata": NUMBERED, **body}).encode())

    def replica(ready):
        containers = [{"name": "app", "ready": True, "state": {"running": {}}}]
        status = {
            "phase": "Running",
            "containerStatuses": containers,
            "conditions": [{"type": "Ready", "status": ready}],
        }
        return decoded(decode_pod, spec={"nodeName": "node2"}, status=status)

    conditions = [{"type": each, "status": "True"} for each in ("Ready", "RoutesReady", "ConfigurationsReady")]
    ready = decoded(objects.decode, status={"conditions": conditions, "traffic": [{"revisionName": "web"}]})
    app = AppId("local", "shop", "development", "web")
    seen = observed_status.see(app, ready, [ready], [replica("False"), *[replica("True")] * healthy])
    assert sum(each.state is ReplicaState.ACTIVE for each in seen.replicas) == healthy
    (last,) = extend([], judge(app, True, 1, seen), dt.datetime.now(dt.UTC), revision=1, deployment_id="")
    assert (state_of(last), last.note) == (state, "node node2 of pod web is unreachable")
