"""The status of a new revision while Knative has not given up on it."""

import json

import pytest

from wingbeat.apps.backend import AppId, RevisionPhase
from wingbeat.apps.knative import objects, sight
from wingbeat.plugins.pod import decode_pod

CRASH = {"terminated": {"exitCode": 1, "message": "No module named 'pandas'\n"}}
BACKOFF = {"waiting": {"reason": "CrashLoopBackOff"}}
NUMBERED = {"name": "web", "labels": {objects.NUMBER: "1"}, "annotations": {objects.NUMBER: "1"}}


def pod(state, restarts=0):
    container = {"name": "app", "state": state, "restartCount": restarts, "lastState": CRASH if restarts else {}}
    body = {"metadata": NUMBERED, "status": {"phase": "Running", "containerStatuses": [container]}}
    return decode_pod(json.dumps(body).encode())


def status(*pods, ready="Unknown", reason="Deploying", message=""):
    condition = {"type": "Ready", "status": ready, "reason": reason, "message": message}
    revision = objects.decode(json.dumps({"metadata": NUMBERED, "status": {"conditions": [condition]}}).encode())
    (found,) = sight.see(AppId("local", "shop", "development", "web"), objects.Object(), [revision], pods).revisions
    return found.phase, found.message


@pytest.mark.parametrize("state", [CRASH, BACKOFF, {"running": {}}])
def test_a_crash_loop_fails_it_at_every_point_of_the_loop(state):
    assert status(pod(state, restarts=2)) == (RevisionPhase.FAILED, "it exited with code 1:\nNo module named 'pandas'")


def test_one_restart_or_one_bad_replica_of_two_does_not():
    assert status(pod(BACKOFF, restarts=1))[0] is RevisionPhase.DEPLOYING
    assert status(pod(BACKOFF, restarts=5), pod({"running": {}}))[0] is RevisionPhase.DEPLOYING


def test_a_running_replica_that_is_not_ready_points_at_its_port():
    assert status(pod({"running": {}})) == (RevisionPhase.DEPLOYING, "waiting for the app to respond on its port")


def test_waiting_for_a_node_is_no_failure():
    found = status(ready="False", reason="Unschedulable", message="Insufficient cpu")
    assert found == (RevisionPhase.DEPLOYING, "Insufficient cpu")
