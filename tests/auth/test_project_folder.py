"""A team's user, whose project has only the configuration of `flyte`, deploys an app and waits for it."""

import json
import subprocess

import pytest
import yaml
from tests.support.commands import start_command
from tests.support.waiting import until

APP = """
import flyte.app

command = "{before}; python -m http.server 8080"
one = flyte.app.Scaling(replicas=(1, 1))
env = flyte.app.AppEnvironment(name="awaited", command=["sh", "-c", command], scaling=one)
"""


@pytest.mark.slow
def test_a_script_waits_for_a_deployment_in_the_domain_of_its_project(own_team, tmp_path):
    team, folder = own_team(), tmp_path / "project"
    team.up()
    team.wingbeat("users", "add", "ada", "--role", "runner", "--folder", tmp_path / "ada")
    config = yaml.safe_load((tmp_path / "ada" / "config.yaml").read_text())
    config["task"]["domain"] = "staging"
    (folder / ".flyte").mkdir(parents=True)
    (folder / ".flyte" / "config.yaml").write_text(yaml.safe_dump(config))

    trust = {"SSL_CERT_FILE": str(tmp_path / "ada" / "ca.pem")}

    def apps(*words):
        return team.run("wingbeat", "apps", *words, cwd=folder, check=False)

    (folder / "app.py").write_text(APP.format(before=f"echo loading; until test -e {tmp_path}/go; do sleep 0.1; done"))
    with (log := tmp_path / "serve.log").open("w") as errors:
        serve = start_command(["flyte", "serve", "app.py", "env"], env=team.env | trust, cwd=folder, stderr=errors)
    try:
        until(lambda: "\nawaited: " in log.read_text(), 100, log.read_text)
    finally:
        serve.kill()
        serve.wait()
    late = apps("wait", "awaited", "--timeout", "1s")
    assert late.code == 1 and "default/staging/awaited is not ready after" in late.err
    with (log := tmp_path / "log").open("w") as errors:
        command = ["wingbeat", "apps", "wait", "awaited", "--json"]
        process = start_command(command, env=team.env, cwd=folder, stdout=subprocess.PIPE, stderr=errors)
    try:
        until(lambda: "revision 1 is" in log.read_text(), 100, log.read_text)
        team.wingbeat("stop")
        until(lambda: "the server is unavailable" in log.read_text(), 100, log.read_text)
        team.up()
    finally:
        (tmp_path / "go").touch()
    result = json.loads(process.stdout.read())
    assert process.wait(100) == 0 and (result["app"], result["succeeded"]) == ("default/staging/awaited", True)
    assert apps("wait", "awaited").out == f"default/staging/awaited is running at revision 1: {result['url']}\n"
    assert "loading" in apps("logs", "awaited").out

    (folder / "app.py").write_text(APP.format(before="exit 7"))
    team.run("flyte", "deploy", "app.py", "env", cwd=folder, **trust)
    failed = apps("wait", "awaited", "--json")
    result = json.loads(failed.out)
    assert (failed.code, result["state"], result["revision"], result["serving"]) == (1, "failed", 2, 1)
    stopped = apps("stop", "awaited")
    assert stopped.out.startswith("default/staging/awaited is stopped") and "(from .flyte/config.yaml)" in stopped.err
    assert apps("wait", "awaited").code == 1
