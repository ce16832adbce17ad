"""A user's run through the real CLI, and the credentials and file system of its tasks."""

import datetime as dt
import json
import subprocess
import sys

import httpx
import pytest
from tests.support.waiting import files_containing

from wingbeat.apps.local.certificates import Authority
from wingbeat.cli.running import wait_until
from wingbeat.machine.system import mount_namespace

from .conftest import PROGRAMS


def as_user(team, folder, *command, **options):
    return team.run(
        "bash", "-c", 'source "$1/activate" && shift && exec "$@"', "-", folder, *command, cwd=PROGRAMS, **options
    )


@pytest.mark.needs("user namespaces")
def test_a_task_credential_covers_its_project_survives_a_restart_and_ends_with_the_run(team, tmp_path):
    team.wingbeat("users", "add", "member", "--folder", tmp_path / "issued")
    folder = (tmp_path / "issued").rename(tmp_path / "on a laptop")
    as_user(
        team, folder, "flyte", "run", "--name", "inside", "inside.py", "main", "--folder", tmp_path, "--data", team.data
    )
    assert wait_until((tmp_path / "report").exists, 60), team.log_tail()
    report = json.loads((tmp_path / "report").read_text())
    token = report["endpoint"].rpartition("/")[2]

    def reads(project):
        return httpx.post(
            f"{report['endpoint']}/flyteidl2.project.ProjectService/GetProject", json={"id": project}
        ).status_code

    assert (reads("default"), reads("other")) == (200, 403)
    assert sorted(report["sees"]) == ["attempts", "images", "storage"]
    assert not files_containing(team.data, token)

    team.wingbeat("stop", "--keep-tasks")
    team.up()
    assert reads("default") == 200
    (tmp_path / "go").touch()
    assert team.finish("inside")["outputs"] == [42]
    assert "endpoint: http://127.0.0.1" in team.logs("inside")
    assert wait_until(lambda: reads("default") == 401, 30)
    run = {"project": "default", "domain": "development", "name": "inside"}
    action = team.rpc(team.owner, "workflow.RunService/GetRunDetails", runId=run)["details"]["action"]
    assert action["metadata"]["executedBy"]["user"]["id"]["subject"] == "member"
    assert "needs the admin role in all projects" in as_user(team, folder, "wingbeat", "users", check=False).flat


def test_why_looks_in_the_project_of_the_activated_user(team, tmp_path):
    team.wingbeat("users", "add", "visitor", "--role", "other=viewer", "--folder", tmp_path / "issued")
    result = as_user(team, tmp_path / "issued", "wingbeat", "why", "absent", check=False)
    assert "run 'absent' not found in other/development" in result.flat


def test_projects_do_not_share_cached_outputs(team):
    other = team.start("inside", "cached", options=("--project", "other"), cwd=PROGRAMS)
    run = {"project": "other", "domain": "development", "name": other}
    assert wait_until(
        lambda: "SUCCEEDED" in str(team.rpc(team.owner, "workflow.RunService/GetRunDetails", runId=run)), 60
    )
    assert team.go("inside", "cached", cwd=PROGRAMS)["outputs"] == ["default"]


@pytest.mark.slow
def test_a_run_with_a_given_certificate(own_team, tmp_path):
    authority = Authority(tmp_path / "ca")
    files = tmp_path / "chain.pem", tmp_path / "key.pem"
    team = own_team("--tls", str(files[0]), "--tls-key", str(files[1]))
    assert "cannot use" in team.wingbeat("up", *team.options, check=False).flat
    for file, text in zip(files, authority.certificate(["127.0.0.1"], dt.datetime.now(dt.UTC)), strict=True):
        file.write_text(text)
    team.up()
    team.env["SSL_CERT_FILE"] = str(authority.path)
    team.wingbeat("users", "add", "member")
    command = ("flyte", "--config", team.home / "wingbeat-member" / "config.yaml", "run", "--name", "given")
    team.run(*command, "inside.py", "cached", cwd=PROGRAMS)
    assert team.finish("given")["phase"] == "SUCCEEDED"


@pytest.mark.needs("user namespaces")
@pytest.mark.usefixtures("starts_processes")
def test_an_unprivileged_task_cannot_uncover_hidden_files(tmp_path):
    data = tmp_path / "data"
    (data / "work").mkdir(parents=True)
    (data / "key").write_text("key")
    (tmp_path / "settings").write_text("password")
    program = f"""
import ctypes, os, runpy
seen = runpy.run_path({mount_namespace.__file__!r})
seen["enter"]("unused")
seen["hide"]([{str(data)!r}, {str(tmp_path / "settings")!r}], [os.getcwd()])
print(ctypes.CDLL(None).umount2({bytes(data)!r}, 2), os.listdir(".."), repr(open("../../settings").read()))
"""
    command = ["unshare", "--map-user=1000", "--map-group=1000", sys.executable, "-c", program]
    done = subprocess.run(command, cwd=data / "work", capture_output=True, text=True)
    assert done.stdout == "-1 ['work'] ''\n", done.stderr


def test_an_app_has_a_credential_until_it_is_stopped(team, tmp_path):
    script = f'echo "$_U_EP_OVERRIDE" > {tmp_path}/new; mv {tmp_path}/new {tmp_path}/endpoint; exec sleep 100'
    spec = {"container": {"command": ["sh", "-c", script]}, "autoscaling": {"replicas": {"min": 1, "max": 1}}}
    id = {"project": "other", "domain": "development", "name": "caller"}
    team.rpc(team.owner, "app.AppService/Create", app={"metadata": {"id": id}, "spec": spec})
    assert wait_until((tmp_path / "endpoint").exists, 60), team.log_tail()
    token = (tmp_path / "endpoint").read_text().strip().rpartition("/")[2]
    assert team.rpc(token, "auth.IdentityService/UserInfo")["subject"] == "app:other/development/caller"
    team.wingbeat("apps", "stop", "other/development/caller")
    assert wait_until(lambda: team.rpc(token, "auth.IdentityService/UserInfo").get("code") == "unauthenticated", 60)


def test_commands_that_write_a_key_say_who_can_read_it(team, tmp_path):
    for command in ("add", "add-key"):
        said = team.wingbeat("users", command, "warned", "--folder", tmp_path / command).flat
        assert "every task and app under `--isolation host`" in said and f"rm -r {tmp_path / command}" in said
