"""The commands that handle apps: those of `flyte`, and `wingbeat apps`."""

import json
import sys
from pathlib import Path

import httpx
import pytest

from wingbeat.auth.owner import owner_headers


def apps(server, *arguments):
    return server.run("wingbeat", "apps", "--data-dir", str(server.data), *arguments).out


def shown(server, name):
    return next(app for app in json.loads(apps(server, "-o", "json")) if app["app"]["name"] == name)


def test_a_served_app_is_reached_by_python_and_served_again_it_is_the_same(server):
    for _ in range(2):
        result = server.flyte("serve", "greeting.py", "greeter")
        assert "App 'greeter' is now being served" in result.flat
    app = shown(server, "greeter")
    assert f"greeter: ready at {app['url']}" in result.err
    assert app["url"] in "".join(server.flyte("get", "app", "greeter").text.split())
    assert httpx.get(app["url"], headers=owner_headers(server.data), timeout=60).json() == {"hello": "world"}
    assert app["revision"] == 1
    server.flyte("delete", "app", "greeter")


@pytest.mark.usefixtures("starts_processes")
def test_a_deployed_command_is_stopped_started_and_deleted(server):
    server.flyte("deploy", "greeting.py", "files")
    server.flyte("update", "app", "files", "--deactivate", "--wait")
    app = shown(server, "files")
    assert app["state"] == "stopped"
    assert httpx.get(app["url"]).status_code == 404
    server.flyte("update", "app", "files", "--activate", "--wait")
    assert httpx.get(app["url"], headers=owner_headers(server.data), timeout=60).status_code == 200
    server.flyte("delete", "app", "files")
    assert "files" not in server.flyte("get", "app").flat
    assert httpx.get(app["url"]).status_code == 404


@pytest.mark.usefixtures("starts_processes")
def test_an_app_that_ends_at_once_fails_the_command_and_its_words_are_kept(server):
    assert server.flyte("serve", "greeting.py", "broken", check=False).code != 0
    app = shown(server, "unlucky")
    assert app["state"] == "failed"
    assert "no luck today" in app["message"]
    assert "no luck today" in apps(server, "logs", "unlucky")
    server.flyte("delete", "app", "unlucky")


MOUNTED = """
import pathlib, sys
import flyte, flyte.app, flyte.io, flyte.remote

if __name__ == "__main__":
    flyte.init_from_config(sys.argv[1])
    weights = flyte.remote.upload_file(pathlib.Path("weights.bin"))[1]
    parameter = flyte.app.Parameter(name="weights", value=flyte.io.File(path=weights), mount="/tmp/")
    command = "python -m http.server 8080 --directory /tmp"
    flyte.serve(flyte.app.AppEnvironment(name="mounted", args=command, parameters=[parameter]))
"""


@pytest.mark.needs("user namespaces")
@pytest.mark.usefixtures("starts_processes")
def test_a_parameter_mounted_in_tmp_is_seen_by_its_app_and_not_on_the_host(server, tmp_path):
    (tmp_path / "mounted.py").write_text(MOUNTED)
    (tmp_path / "weights.bin").write_text("heavy")
    server.run(sys.executable, "mounted.py", server.data / "flyte.yaml", cwd=tmp_path)
    url = shown(server, "mounted")["url"].rstrip("/")
    assert httpx.get(f"{url}/weights.bin", headers=owner_headers(server.data), timeout=60).text == "heavy"
    assert not Path("/tmp/weights.bin").exists()
    server.flyte("delete", "app", "mounted")


LOCKED = """
import flyte, flyte.app

command = 'test "$PASSWORD" != wrong && echo "$PASSWORD" > index.html && python -m http.server 8080'
env = flyte.app.AppEnvironment(
    name="locked",
    command=["sh", "-c", command],
    secrets=flyte.Secret("rotated", as_env_var="PASSWORD"),
    scaling=flyte.app.Scaling(replicas=(1, 1)),
)
"""


@pytest.mark.usefixtures("starts_processes")
def test_a_restart_delivers_a_rotated_secret_and_fails_if_the_new_replica_does(server, tmp_path):
    def rotate(value):
        server.flyte("delete", "secret", "rotated", check=False)
        server.flyte("create", "secret", "rotated", "--value", value)

    def restart():
        return server.run("wingbeat", "apps", "--data-dir", str(server.data), "restart", "locked", check=False)

    def password():
        return httpx.get(shown(server, "locked")["url"], headers=owner_headers(server.data), timeout=60).text.strip()

    (tmp_path / "locked.py").write_text(LOCKED)
    rotate("first")
    server.flyte("serve", "locked.py", "env", cwd=tmp_path)
    rotate("wrong")
    failed = restart()
    assert failed.code == 1 and "the old ones keep serving: 3 times in a row its process exited" in failed.flat
    app = shown(server, "locked")
    assert (password(), app["state"]) == ("first", "running") and "the restart failed" in app["note"]
    rotate("second")
    assert "locked is running at revision 1" in restart().flat
    assert (password(), shown(server, "locked")["note"]) == ("second", "")
    apps(server, "stop", "locked")
    assert "is stopped; start it with" in restart().flat
    server.flyte("delete", "app", "locked")
    server.flyte("delete", "secret", "rotated")


TWO_APPS = """
import os

from fastapi import FastAPI
from flyte.app.extras import FastAPIAppEnvironment

one, two = FastAPI(), FastAPI()
one.get("/")(lambda: "first")
two.get("/")(lambda: ["second", os.environ.get("COLOUR"), os.environ.get("SIZE")])
first = FastAPIAppEnvironment(name="first-of-two", app=one)
second = FastAPIAppEnvironment(name="second-of-two", app=two, env_vars={"COLOUR": "red", "SIZE": "small"})
"""


@pytest.mark.usefixtures("starts_processes")
def test_the_named_app_of_a_file_in_a_subfolder_is_served_with_the_variables_of_the_command(server, tmp_path):
    (tmp_path / "apps").mkdir()
    (tmp_path / "apps" / "two_apps.py").write_text(TWO_APPS)
    server.flyte("serve", "--env-var", "COLOUR=blue", "apps/two_apps.py", "second", cwd=tmp_path)
    response = httpx.get(shown(server, "second-of-two")["url"], headers=owner_headers(server.data), timeout=60)
    server.flyte("delete", "app", "second-of-two")
    assert response.json() == ["second", "blue", "small"]
