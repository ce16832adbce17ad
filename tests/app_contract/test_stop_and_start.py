"""A stop ends every replica, a start restores what served, and the status says what is true."""

import contextlib
import json
import signal
import socket

import httpx
import pytest
from tests.support.waiting import until

from .back_ends import PATIENCE, Knative
from .conftest import on

pytestmark = [pytest.mark.slow, pytest.mark.timeout(1200)]


def stop(app):
    assert app.back_end.running(app) != []
    app.command("stop", app.name)
    assert app.back_end.running(app) == []
    app.until(lambda: app.back_end.allocations(app) == [])


def traffic(app):
    return {part["revision"]: part["percent"] for part in app.status()["traffic"] if part["percent"]}


def test_a_start_after_a_failed_rollout_restores_the_revision_that_served(deploy):
    app = deploy()
    assert app.deploy(version=2, env={"MODE": "crashing"}, check=False).code != 0
    stop(app)
    started = app.command("start", app.name, check=False)
    assert started.code == 1 and "revision 1 keeps serving" in started.flat, started.text
    assert (app.status()["replicas"], traffic(app), app.get()["version"]) == (1, {1: 100}, 1)


@pytest.mark.parametrize("way", ["start", "deploy"])
def test_a_start_after_a_successful_rollout_never_answers_with_the_replaced_revision(deploy, way):
    app, second = deploy(), {"version": 2, "env": {"MODE": "slow"}}
    app.deploy(**second)
    stop(app)
    if way == "start":
        app.back_end.server.flyte("update", "app", app.name, "--activate")
    else:
        app.deploy(**second, wait=False)

    def first_answer():
        with contextlib.suppress(httpx.TransportError), app.client() as client:
            response = client.get("/who")
            return response.is_success and response.json()["version"]

    assert until(first_answer, PATIENCE, "the app answers", 0.1) == 2


def test_a_stop_ends_the_replicas_of_a_split_and_a_start_restores_it_with_its_tags(deploy):
    app = deploy(env={"MODE": "slow"})  # So the first request after the start waits, while revision 2 is ready.
    app.command("traffic", app.name, "1=100")
    app.deploy(version=2, env={})
    app.command("traffic", app.name, "1=100", "--tag", "next=2")
    stop(app)
    app.command("start", app.name)
    with app.client(tag="next") as tester:
        assert (app.get()["version"], app.get(client=tester)["version"], traffic(app)) == (1, 2, {1: 100})


def test_traffic_can_go_to_a_revision_that_was_not_in_use_at_a_stop(deploy):
    app = deploy()
    app.deploy(version=2)
    stop(app)
    app.command("start", app.name)
    assert app.get()["version"] == 2
    app.command("traffic", app.name, "1=100")
    app.until(lambda: app.get()["version"] == 1)


@pytest.mark.parametrize("back_end", [on(Knative.name)], indirect=True)
def test_a_stop_makes_no_pod_and_never_gives_one_a_long_grace_period(back_end, deploy):
    """The kubelet runs Knative's pre-stop hook with the first grace period that it sees."""
    app, api = deploy(replicas=(2, 2)), back_end.server.api
    pods = f"/api/v1/namespaces/{back_end.server.namespace}/pods"
    version = json.loads(api.request("GET", pods))["metadata"]["resourceVersion"]
    stop(app)
    history = api.request("GET", f"{pods}?watch=1&timeoutSeconds=2&resourceVersion={version}")
    events = [(each["type"], each["object"]["metadata"]) for each in map(json.loads, history.splitlines())]
    own = [(kind, about) for kind, about in events if about["name"].startswith(f"{app.name}-")]
    assert {kind for kind, _ in own} == {"MODIFIED", "DELETED"}
    assert max(about.get("deletionGracePeriodSeconds", 0) for _, about in own) == 1


def test_a_stop_ends_a_revision_that_never_answers(deploy):
    app = deploy()
    app.deploy(version=2, env={"MODE": "hanging"}, wait=False)
    app.until(lambda: app.status()["state"] == "starting")
    assert traffic(app) == {1: 100}
    stop(app)
    app.deploy(version=3, env={})
    assert app.get()["version"] == 3


def test_an_app_that_keeps_crashing_after_it_has_served_is_failed_and_stays_so(back_end, deploy):
    with socket.create_server((back_end.own_host(), 0)) as database:
        app = deploy(env={"DATABASE": "{}:{}".format(*database.getsockname())})
    app.get("/signal", number=signal.SIGKILL.value)
    app.until(lambda: app.status()["state"] == "failed")
    assert {app.status()["state"] for _ in range(20)} == {"failed"}
    assert "ConnectionRefusedError" in app.status()["message"]
    assert app.command("wait", app.name, check=False, timeout=PATIENCE).code == 1
