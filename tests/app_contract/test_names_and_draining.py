"""Long requests and colliding names, on every back end."""

import json
from concurrent.futures import ThreadPoolExecutor

import pytest

from .back_ends import PATIENCE

pytestmark = [pytest.mark.slow, pytest.mark.timeout(1200)]


def test_a_long_request_survives_a_restart(deploy):
    """Knative signals a replica 30 seconds after it has left the routing, which takes a new one's start."""
    app = deploy(program="unhurried")
    old = app.get()["replica"]
    with ThreadPoolExecutor() as threads:
        long = threads.submit(app.get, seconds=100)
        app.until(lambda: app.get()["waiting"] or long.done())
        restart = threads.submit(app.command, "restart", app.name)
        app.until(lambda: app.get()["replica"] != old)
        assert not long.done(), "the request ended before its replica was replaced"
        assert long.result()["replica"] == old
        restart.result()


def test_colliding_names_are_told_apart(back_end, deploy, request):
    """`api` in the project `eu-default` and `api-eu` in `default` both come to `api-eu-default-development`."""
    flyte, elsewhere = back_end.server.flyte, ("--project", "eu-default", "--domain", "development")
    flyte("create", "project", "--id", "eu-default", "--name", "eu-default")
    flyte("serve", *elsewhere, "unhurried.py", "env", APP=json.dumps({"name": "api"}), timeout=3 * PATIENCE)
    request.addfinalizer(lambda: flyte("delete", "app", "api", *elsewhere, timeout=PATIENCE))
    caller = deploy(program="unhurried")
    assert caller.get(call=caller.name)["app"] == ["default", caller.name]

    second = deploy("api-eu", program="unhurried")
    assert caller.get(call="api-eu")["app"] == ["default", "api-eu"]
    assert "api-eu-default-development." not in second.status()["browser_url"]
