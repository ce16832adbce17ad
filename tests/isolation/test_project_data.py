"""With --auth, a sandbox sees its own project's stored data and what an entitled user passed to it."""

import json
import sys
from pathlib import Path

import httpx
import pytest
from tests.auth.conftest import Team, bearer
from tests.support.waiting import until

from wingbeat.resources import DEFAULT_ORG
from wingbeat.resources.grants import ANNOTATION_DATA_GRANT
from wingbeat.sdk.client.protocol import SCHEME

pytestmark = [pytest.mark.needs("sandboxes"), pytest.mark.slow]
OTHER_PROJECT = "belongs to another project"
SCOPE = {"project": "alpha", "domain": "development"}


class Projects(Team):
    programs = Path(__file__).with_name("programs")

    def add_user(self, name, *roles):
        self.wingbeat("users", "add", name, *(f"--role={role}" for role in roles))

    def login(self, user):
        """What the user's `activate` script sets for the SDK."""
        return {"SSL_CERT_FILE": str(self.config(user).with_name("ca-bundle.pem"))}

    def config(self, user):
        return self.home / f"wingbeat-{user}" / "config.yaml"

    def key(self, user):
        return self.config(user).with_name("key").read_text().strip()

    def step(self, user, project, *args):
        variables = {"CONFIG": str(self.config(user)), "PROJECT": project, **self.login(user)}
        done = self.run(sys.executable, "project_data.py", *args, **variables)
        return json.loads(done.out.splitlines()[-1])

    def deploy(self, user, project, *args, **variables):
        self.flyte("deploy", "--project", project, *args, config=self.config(user), **self.login(user), **variables)

    def outcome(self, name):
        """The outputs or the error of a run in alpha, as JSON text."""
        action = {"run": {**SCOPE, "name": name}, "name": "a0"}

        def ended():
            details = self.rpc(self.owner, "workflow.RunService/GetActionDetails", actionId=action)["details"]
            if details["status"]["phase"] == "ACTION_PHASE_SUCCEEDED":
                return self.rpc(self.owner, "dataproxy.DataProxyService/GetActionData", actionId=action)["outputs"]
            return details.get("errorInfo")

        return json.dumps(until(ended, 100, self.log_tail))


@pytest.fixture(scope="module")
def server(tmp_path_factory):
    server = Projects(tmp_path_factory.mktemp("projects"), "--isolation", "sandbox")
    server.up()
    try:
        server.trust(server.data / "auth" / "authority.pem")
        for project in ("alpha", "beta"):
            assert server.rpc(server.owner, "project.ProjectService/CreateProject", project={"id": project}) == {}
        server.add_user("alpha", "alpha=runner")
        server.add_user("both", "alpha=runner", "beta=runner")
        yield server
    finally:
        server.stop()


@pytest.fixture(scope="module")
def beta(server):
    """The URIs of what a run of beta has stored."""
    outputs = server.step("both", "beta", "produce")["outputs"]
    return dict(zip(("shared", "private", "folder", "frame"), outputs, strict=True))


def path_of(uri):
    return uri.removeprefix(SCHEME).removeprefix("local://")


def smuggled(uri):
    return path_of(uri)[::-1]


@pytest.fixture(scope="module")
def given(server, beta):
    return server.step(
        "both", "alpha", "consume", beta["shared"], beta["folder"], beta["frame"], smuggled(beta["private"])
    )


def test_inputs_of_another_project_are_readable_in_every_action(given):
    seen = dict(given["outputs"][0])
    assert "Read-only file system" in seen.pop("write")
    assert OTHER_PROJECT in seen.pop("named by the parent")
    assert seen == {"child": "shared", "worker": "shared", "folder": "leaf", "frame": "3"}


def test_a_task_sees_nothing_else_of_another_project(server, beta, given):
    """The worker of `given` is still running, with the file mounted."""
    result = server.step("alpha", "alpha", "explore", *(smuggled(beta[name]) for name in ("shared", "folder", "frame")))
    seen = result["outputs"][0]
    assert (seen.pop("projects"), seen.pop("uploads")) == ("alpha,apps", "False")
    assert "needs the viewer role in project 'beta'" in seen.pop("new run")
    assert {name: text for name, text in seen.items() if OTHER_PROJECT not in text} == {}


def test_a_plain_open_gets_no_advice_to_share(server, beta):
    error = server.step("alpha", "alpha", "open_directly", smuggled(beta["private"]))["error"]
    assert OTHER_PROJECT in error
    assert "--share" not in error


def test_a_rerun_gets_the_earlier_grant_and_nothing_that_a_task_named(server, beta, given):
    actions = server.rpc(server.owner, "workflow.RunService/ListActions", runId={**SCOPE, "name": given["run"]})
    phases = {
        each["status"]["phase"]: each["id"]["name"]
        for each in actions["actions"]
        if each["metadata"]["task"]["id"]["name"] == "data.read"
    }
    assert server.step("both", "alpha", "rerun", given["run"], phases["ACTION_PHASE_SUCCEEDED"])["outputs"] == [
        "shared"
    ]
    assert OTHER_PROJECT in server.step("both", "alpha", "rerun", given["run"], phases["ACTION_PHASE_FAILED"])["error"]


def test_a_deployed_task_of_another_project_runs(server):
    server.deploy("both", "beta", "project_data.py", "env")
    assert server.step("both", "alpha", "deployed", "beta")["outputs"][0] == "own"


def test_custom_folders_in_the_storage_work(server):
    raw, base = server.data / "storage/custom-raw", server.data / "storage/custom-runs"
    text, file = server.step("alpha", "alpha", "custom", str(raw), str(base))["outputs"]
    assert text == "own"
    assert Path(path_of(file)).is_relative_to(raw)
    assert len(list(server.data.glob("storage/*/custom-runs/*/alpha/development/*/*/1/outputs.pb"))) == 2


def test_files_are_written_once_and_leftovers_are_swept(server):
    assert server.step("alpha", "alpha", "crash_while_writing")["outputs"] == ["written once: True"]
    staged = server.data / "storage/raw/alpha/development/.wingbeat-incoming"
    links = server.data / "storage/.incoming/projects/alpha"
    until(lambda: not [*staged.iterdir(), *links.iterdir()], 30, server.log_tail)


def test_the_server_does_not_follow_a_link_to_another_project(server, beta):
    file = path_of(server.step("alpha", "alpha", "link", smuggled(beta["private"]))["outputs"][0])
    for user, code in (("alpha", "permission_denied"), ("both", "invalid_argument")):
        answer = server.http.post("/wingbeat.StorageService/Stat", json=file, headers=bearer(server.key(user)))
        assert answer.json()["code"] == code


def test_a_signed_url_does_not_follow_a_link_that_was_made_later(server, beta):
    file = server.data / "storage/raw/alpha/development/replaced"
    file.parent.mkdir(parents=True, exist_ok=True)
    file.write_text("own")
    answer = server.http.post("/wingbeat.StorageService/Stat", json=str(file), headers=bearer(server.key("alpha")))
    assert server.http.get(answer.json()["url"]).text == "own"
    file.unlink()
    file.symlink_to(path_of(beta["private"]))
    assert server.http.get(answer.json()["url"]).status_code == 403


def test_a_trigger_keeps_what_its_deployer_gave_it(server, beta):
    server.deploy("both", "alpha", "project_deployments.py", "env", STORED=beta["shared"])
    artifact = {"name": {**SCOPE, "name": "ready"}, "version": "1"}
    spec = {"value": {"scalar": {"primitive": {"stringValue": "go"}}}, "type": {"simple": "STRING"}}
    made = server.rpc(server.key("alpha"), "artifact.ArtifactService/CreateArtifact", artifactId=artifact, spec=spec)
    assert "artifact" in made, made
    trigger = {**SCOPE, "taskName": "deployed.triggered", "name": "ready"}
    runs = until(
        lambda: server.rpc(server.owner, "workflow.RunService/ListRuns", triggerName=trigger).get("runs"),
        60,
        server.log_tail,
    )
    assert '"shared"' in server.outcome(runs[0]["action"]["id"]["run"]["name"])

    # Neither the trigger nor a forged annotation helps a user without a role in beta.
    forged = {ANNOTATION_DATA_GRANT: json.dumps({"read": ["raw/beta"]})}
    server.rpc(
        server.key("alpha"),
        "workflow.RunService/CreateRun",
        runId={**SCOPE, "name": "forged"},
        triggerName=trigger,
        runSpec={"annotations": {"values": forged}},
    )
    assert OTHER_PROJECT in server.outcome("forged")


def test_an_app_reads_a_parameter_of_another_project(server, beta):
    server.deploy("both", "alpha", "project_deployments.py", "app", STORED=beta["shared"])
    url = f"http://127.0.0.1:{server.port + 1}/_app/alpha/development/reader/{Path(beta['shared']).name}"
    assert httpx.get(url, timeout=60).text == "shared"


def test_a_task_credential_gets_no_link_to_a_bundle_that_it_named(server, beta):
    login = {"config": server.config("alpha"), **server.login("alpha")}
    run = server.start("project_data", "wait", options=("--project", "alpha"), **login)
    found = until(lambda: list(server.data.glob(f"storage/raw/alpha/*/{run}/**/credential")), 60, server.log_tail)
    token, id = found[0].read_text(), {"org": DEFAULT_ORG, **SCOPE, "name": run}
    template = {"type": "python", "container": {"args": ["a0", "--tgz", path_of(beta["private"])]}}
    child = {
        "actionId": {"run": id, "name": "child"},
        "parentActionName": "a0",
        "task": {"spec": {"taskTemplate": template}},
    }
    assert server.rpc(token, "actions.ActionsService/Enqueue", action=child) == {}
    for action, code in (("a0", None), ("child", "permission_denied")):
        answer = server.rpc(
            token,
            "dataproxy.DataProxyService/CreateDownloadLink",
            artifactType="ARTIFACT_TYPE_CODE_BUNDLE",
            actionAttemptId={"actionId": {"run": id, "name": action}, "attempt": 1},
        )
        assert answer.get("code") == code
    server.rpc(server.owner, "workflow.RunService/AbortRun", runId=id)
