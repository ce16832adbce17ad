"""Generated commands on the real back ends, with the same expectations as on the model of Knative."""

import json

import httpx
import pytest

from .back_ends import Knative, OneMachine
from .conftest import on
from .sequences import Expected, sequence

pytestmark = [pytest.mark.slow, pytest.mark.timeout(1200)]
LENGTH = 6
KINDS = ("good", "crashing", "hanging")
"""One machine refuses an app that is too large, so it never becomes a revision there."""


@pytest.fixture
def zero_initial_scale(request, back_end):
    def allow(value):
        api, path = back_end.server.api, "/api/v1/namespaces/knative-serving/configmaps/config-autoscaler"
        settings = json.loads(api.request("GET", path))
        settings["data"]["allow-zero-initial-scale"] = value
        api.request("PUT", path, settings)

    if request.param == "allowed":
        allow("true")
        request.addfinalizer(lambda: allow("false"))


def perform(app, expected, command, argument):
    expected.apply(command, argument)
    if command == "deploy":
        app.deploy(version=expected.newest, env={"MODE": argument}, wait=False)
    elif command in ("split", "tag"):
        parts = [f"{number}={percent}" for number, percent in expected.split.items()]
        app.command("traffic", app.name, *parts, *["--tag", f"old={expected.tag}"] * bool(expected.tag))
    elif command == "rollback":
        app.command("rollback", app.name, "--to", str(argument))
    elif command == "kill":
        app.back_end.crash()
    elif command == "start" and expected.state == "starting":  # `wingbeat apps start` would wait for it.
        app.back_end.server.flyte("update", "app", app.name, "--activate")
    else:
        assert app.command(command, app.name, check=False).code == (expected.state == "failed")


def check(app, expected):
    def shown():
        status = app.status()
        traffic = {part["revision"]: part["percent"] for part in status["traffic"] if part["percent"]}
        return status["state"], status["revision"], traffic if expected.traffic and status["serving"] else {}

    def version(tag=""):
        with app.client(tag=tag) as client:
            try:
                response = client.get("/who")
            except httpx.ConnectError:  # Kourier does not know a new tag's host name at once.
                return None
        return response.json()["version"] if response.is_success else None

    app.until(lambda: shown() == (expected.state, expected.newest, expected.traffic))
    if not expected.running:
        assert app.back_end.running(app) == []
    elif expected.traffic:
        versions = {expected.versions[number] for number in expected.traffic}
        app.until(lambda: {version() for _ in range(40)} == versions)
        if expected.tag:
            app.until(lambda: version("old") == expected.versions[expected.tag])


@pytest.mark.parametrize("seed", range(10))
@pytest.mark.parametrize(
    ("back_end", "zero_initial_scale"),
    [on(OneMachine.name, "default"), on(Knative.name, "default"), on(Knative.name, "allowed")],
    indirect=True,
)
def test_each_command_has_the_effect_that_a_user_expects(zero_initial_scale, deploy, seed):
    (first, *commands), expected = sequence(seed, LENGTH, KINDS), Expected()
    app = deploy()
    expected.apply(*first)
    for command, argument in commands:
        print(command, argument)
        perform(app, expected, command, argument)
        check(app, expected)
