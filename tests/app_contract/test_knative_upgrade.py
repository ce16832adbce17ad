"""Apps that the last release left on Knative. This file needs a cluster of its own."""

import subprocess
from pathlib import Path

import pytest
from tests.compatibility.releases import COMMITS, LAST_RELEASE
from tests.conformance.cluster import serving, serving_apps
from tests.support.server import Server

from .back_ends import App, Knative, seen
from .conftest import PROGRAMS

pytestmark = [pytest.mark.slow, pytest.mark.node, pytest.mark.timeout(1800)]


@pytest.fixture
def released(tmp_path, tmp_path_factory):
    """The back end, with a server that runs the source of the release until its PYTHONPATH is removed."""
    command = ["git", "archive", COMMITS[LAST_RELEASE], "src"]
    archive = subprocess.check_output(command, cwd=Path(__file__).parents[2])
    subprocess.run(["tar", "-x", "-C", tmp_path], input=archive, check=True)
    server = Server(tmp_path / "data", tmp_path / "home")
    server.programs, server.env["PYTHONPATH"] = PROGRAMS, str(tmp_path / "src")
    with serving(server, tmp_path_factory.mktemp("shared")), serving_apps(server) as gateway:
        del server.env["PYTHONPATH"]
        yield Knative(server, gateway, 8443)


def test_running_split_and_stopped_apps_keep_serving_and_become_protected(released):
    running, split, stopped = apps = [App(released, name) for name in ("running", "split", "stopped")]
    unprotected = App(released, "open", requires_auth=False)
    for app in (*apps, unprotected):
        app.deploy()
    split.command("traffic", "split", "1=100")
    split.deploy(version=2)
    assert stopped.deploy(version=2, env={"MODE": "crashing"}, check=False).code != 0
    stopped.command("stop", "stopped")
    assert released.users_seen_inside(running) == {"admin"}, "the server is not the release"
    before = released.running(unprotected)

    def is_protected(app):
        return all("wingbeat.dev/protection" in each["annotations"] for each in released.revisions(app))

    with released.server.stopped():
        pass
    with running.steady() as first, split.steady() as second:
        for app in (running, split):
            app.until(lambda app=app: is_protected(app))
            app.until(lambda app=app: len(released.running(app)) == 1 + (app is split))
    assert seen(first + second, "failed") == [] and seen(first + second, "version") == [1]
    assert [app.status()["revision"] for app in (running, split)] == [1, 2]
    assert released.running(unprotected) == before and released.running(stopped) == []
    assert stopped.command("start", "stopped", check=False).code == 1
    for app in apps:
        assert app.get()["version"] == 1 and is_protected(app)
        assert released.users_seen_inside(app) == {None}
