"""What the members of one project can learn of, or do to, another."""

import base64
from functools import partial

import pytest
from tests.server.support import until

from wingbeat.auth.locations import Locations
from wingbeat.control import Vault
from wingbeat.control.workflow.callbacks import Callbacks
from wingbeat.resources import ActionId

from .conftest import bearer

TASK = {"taskTemplate": {"id": {"name": "task"}, "type": "python", "container": {"args": ["true"]}}}


def id_in(project, **more):
    return {"project": project, "domain": "development", "name": f"of-{project}", **more}


@pytest.fixture(scope="module")
def member(team):
    """The key of an admin of `default`, once both projects have one of everything."""
    for project in ("default", "other"):
        id = id_in(project)
        app = {"container": {"command": ["true"]}, "desiredState": "DESIRED_STATE_STOPPED"}
        schedule = {"type": "TYPE_SCHEDULE", "schedule": {"cron": {"expression": "0 0 1 1 *"}}}
        for method, body in {
            "workflow.RunService/CreateRun": {"runId": id, "taskSpec": TASK},
            "task.TaskService/DeployTask": {
                "taskId": id_in(project, version="1"),
                "spec": TASK,
                "triggers": [{"name": id["name"], "automationSpec": schedule}],
            },
            "secret.SecretService/CreateSecret": {"id": id, "secretSpec": {"stringValue": "not for the log"}},
            "app.AppService/Create": {"app": {"metadata": {"id": id}, "spec": app}},
        }.items():
            answer = team.rpc(team.owner, method, **body)
            assert "code" not in answer, answer
        team.http.post("/wingbeat/apps/add-key", json=id | {"key": "k"}, headers=bearer(team.owner)).raise_for_status()
    return team.user({"default": "admin"})[1]


@pytest.mark.parametrize(
    "path",
    [
        "/flyteidl2.workflow.RunService/ListRuns",
        "/flyteidl2.task.TaskService/ListTasks",
        "/flyteidl2.trigger.TriggerService/ListTriggers",
        "/flyteidl2.project.ProjectService/ListProjects",
        "/flyteidl2.secret.SecretService/ListSecrets",
        "/flyteidl2.app.AppService/List",
        "/wingbeat/apps/list",
        "/wingbeat/apps/keys",
        "/wingbeat/v1/runs",
    ],
)
def test_lists_show_only_the_callers_projects(team, member, path):
    def shown(key):
        answer = team.http.request("GET" if "/v1/" in path else "POST", path, json={}, headers=bearer(key))
        assert answer.status_code == 200
        return [p for p in ("default", "other") if f'"{p}"' in answer.text or f"of-{p}" in answer.text]

    assert shown(team.owner) == ["default", "other"]
    assert shown(member) == ["default"]
    assert shown(team.user({"default": "none"})[1]) == []


def test_watches_show_only_the_callers_projects(team, member):
    def create(project):
        id = id_in(project, name=f"later-{project}")
        team.rpc(team.owner, "workflow.RunService/CreateRun", runId=id, taskSpec=TASK)
        spec = {"container": {"command": ["true"]}, "desiredState": "DESIRED_STATE_STOPPED"}
        team.rpc(team.owner, "app.AppService/Create", app={"metadata": {"id": id}, "spec": spec})

    with (
        team.stream(member, "workflow.RunService/WatchRuns") as runs,
        team.stream(member, "app.AppService/Watch") as apps,
    ):
        create("other")
        create("default")
        for stream in (runs.iter_bytes(), apps.iter_bytes()):
            seen = b""
            while b"later-default" not in seen:
                seen += next(stream)
            assert b"of-default" in seen and b'"other"' not in seen


def test_indirect_ways_to_name_another_project(team, member):
    run = {"projectId": {"name": "default", "domain": "development"}}
    for method, body in [
        ("workflow.RunService/CreateRun", {**run, "taskId": id_in("other", version="1")}),
        ("workflow.RunService/CreateRun", {**run, "triggerName": id_in("other", taskName="of-other")}),
        ("trigger.TriggerService/DeleteTriggers", {"names": [id_in("default"), id_in("other")]}),
        ("secret.SecretService/CreateSecret", {"id": {"name": "global"}, "secretSpec": {"stringValue": "x"}}),
        ("settings.SettingsService/CreateSettings", {"key": {"domain": "development"}}),
    ]:
        assert team.rpc(member, method, **body)["code"] == "permission_denied", body
    ingress = team.rpc(team.owner, "app.AppService/Get", appId=id_in("other"))["app"]["status"]["ingress"]
    assert "app" in team.rpc(team.owner, "app.AppService/Get", ingress=ingress)
    assert team.rpc(member, "app.AppService/Get", ingress=ingress)["code"] == "not_found"
    for_all_apps = {"project": "default", "key": "k"}
    assert team.http.post("/wingbeat/apps/add-key", json=for_all_apps, headers=bearer(member)).status_code == 403
    escaped = "/v2/domain/d%2Fproject%2Fdefault/project/other/runs"
    assert team.http.get(escaped, headers=bearer(member)).status_code == 403


def test_stored_data_of_another_project_is_refused(team, member):
    def requests(project):
        uri = team.rpc(
            team.owner, "dataproxy.DataProxyService/GetActionData", actionId={"run": id_in(project), "name": "a0"}
        )["inputsUri"]
        packed = base64.b64encode(b"\x81\xa4path\xd9\x80" + uri.encode()).decode()
        spellings = (uri, f"file://{uri}", uri.replace("/runs/", "/raw/default/../../runs//"))
        scalars = [*({"blob": {"uri": each}} for each in spellings), {"binary": {"value": packed}}]
        return [
            {"offloadedInputData": {"uri": uri}},
            {"runSpec": {"runBaseDir": uri.partition("/offloaded")[0]}},
            {"taskSpec": {"taskTemplate": {"container": {"args": ["--tgz", uri]}}}},
            *({"inputs": {"literals": [{"value": {"map": {"literals": {"k": {"scalar": s}}}}}]}} for s in scalars),
        ]

    base = {"projectId": {"name": "default", "domain": "development"}, "taskSpec": TASK}
    for project in ("default", "other"):
        for body in requests(project):
            answer = team.rpc(member, "workflow.RunService/CreateRun", **(base | body))
            assert (answer.get("code") == "permission_denied") == (project == "other"), (body, answer)


@pytest.mark.parametrize(
    ("path", "owner"),
    [
        ("/uploads/local/p/dev/x", "p"),
        ("/z9/runs/local/p/dev/run/a0/1/outputs.pb", "p"),
        ("/raw/p/dev/run", "p"),
        ("/raw/apps/local/p/dev/app", "p"),
        ("/raw/apps/dev/run", "apps"),
        ("/z9/custom/local/p/dev/run", "p"),
        *((above, "*") for above in ("", "/", "/raw", "/raw/apps", "/z9", "/runs/local")),
        ("/datasets/iris.csv", None),
        ("-sibling/raw/p", None),
    ],
)
def test_owners_in_a_bucket(path, owner):
    assert Locations("s3://bucket/prefix", ["dev"]).owner("s3://bucket/prefix" + path) == owner


def test_changes_and_refusals_are_audited_without_their_contents(team, member):
    name, key = team.user({"default": "runner"})
    team.rpc(key, "workflow.RunService/CreateRun", runId=id_in("default", name="audited"), taskSpec=TASK)
    team.rpc(key, "workflow.RunService/ListRuns")
    team.rpc(key, "workflow.RunService/AbortRun", runId=id_in("other"))
    team.rpc(key, "workflow.RunService/AbortRun", runId=id_in("default", name="no\nsuch"))
    team.http.post("/wingbeat/users/add", json={}, headers=bearer(key))
    assert [(e["operation"], e["target"], e["outcome"]) for e in team.users("audit", name=name)] == [
        ("RunService/CreateRun", "default/development/audited", "ok"),
        ("RunService/AbortRun", "other/development/of-other", "denied"),
        ("RunService/AbortRun", "default/development/no?such", "failed"),
        ("users/add", "{}", "denied"),
    ]
    everything = team.wingbeat("users", "audit", "--limit", "10000").out
    assert "CreateSecret" in everything and "not for the log" not in everything and key not in everything


def test_names_cannot_lead_to_the_logs_of_another_project(team, member):
    for run in (id_in("default", domain="../other/development"), id_in("default", org="local/other")):
        action = {"actionId": {"run": run, "name": "a0"}, "parentActionName": "a0", "trace": {}}
        assert team.rpc(member, "actions.ActionsService/Enqueue", action=action).get("code") == "invalid_argument"
    replica = {"appId": id_in("default"), "name": str(team.data / "server")}
    with team.stream(member, "app.AppLogsService/TailLogs", replicaId=replica) as logs:
        assert b"invalid_argument" in next(logs.iter_bytes())


def test_the_console_api_keeps_to_the_callers_projects(team, member):
    def status(path, **params):
        return team.http.get(f"/wingbeat/v1/{path}", params=params, headers=bearer(member)).status_code

    own, foreign = (team.data / f"storage/raw/{project}/development/previews" for project in ("default", "other"))
    for folder in (own, foreign):
        folder.mkdir(parents=True)
        (folder / "a.txt").write_text("text")
    (own / "link").symlink_to(foreign / "a.txt")
    for path in ("default/development/file", "default/development/files"):
        assert status(path, uri=f"wingbeat://{own}/a.txt") == 200
        for uri in (foreign / "a.txt", own / "link", f"{own}/../../../other", team.data / "storage", team.data / "id"):
            assert status(path, uri=str(uri)) == 403
    assert status("default/development/actions", project="other", run="of-other") == 404
    assert team.http.get("/wingbeat/v1/runs?project=other", headers=bearer(member)).json()["runs"] == []


def test_viewers_do_not_see_webhook_urls(team, member):
    hook = {"url": f"http://127.0.0.1:{team.port}/hook-secret"}
    spec = {
        "notificationRules": {
            "rules": [{"onPhases": ["ACTION_PHASE_TIMED_OUT"], "deliveryTemplate": {"webhook": hook}}]
        }
    }
    id = id_in("default", name="notifying")
    team.rpc(member, "workflow.RunService/CreateRun", runId=id, taskSpec=TASK, runSpec=spec)
    schedule = {"type": "TYPE_SCHEDULE", "schedule": {"cron": {"expression": "0 0 1 1 *"}}}
    trigger = {"name": "notifying", "automationSpec": schedule, "spec": {"runSpec": spec}}
    team.rpc(member, "task.TaskService/DeployTask", taskId=id | {"version": "1"}, spec=TASK, triggers=[trigger])
    name, viewer = id | {"taskName": "notifying"}, team.user({"default": "viewer"})[1]
    for method, body in {
        "workflow.RunService/GetRunDetails": {"runId": id},
        "trigger.TriggerService/GetTriggerDetails": {"name": name},
        "trigger.TriggerService/GetTriggerRevisionDetails": {"id": {"name": name, "revision": 1}},
    }.items():
        assert "hook-secret" in str(team.rpc(member, method, **body))
        assert "code" not in (seen := team.rpc(viewer, method, **body)) and "hook-secret" not in str(seen)


def test_a_callback_records_the_logged_in_user(team):
    name, key = team.user({"default": "runner"})
    run = id_in("default", name="asking")
    sleep = {"taskTemplate": {"id": {"name": "sleep"}, "type": "core-sleep"}}
    sleep["taskTemplate"]["interface"] = {
        "inputs": {"variables": [{"key": "d", "value": {"type": {"simple": "DURATION"}}}]}
    }
    inputs = {"literals": [{"name": "d", "value": {"scalar": {"primitive": {"duration": "600s"}}}}]}
    assert "run" in team.rpc(key, "workflow.RunService/CreateRun", runId=run, taskSpec=sleep, inputs=inputs)
    id = {"run": run, "name": "question"}
    action = {"actionId": id, "parentActionName": "a0", "condition": {"name": "q", "type": {"simple": "BOOLEAN"}}}
    assert team.rpc(key, "actions.ActionsService/Enqueue", action=action) == {}
    signing_key = Vault(None, team.data / "secrets.key").derive("answers to conditions")
    link = Callbacks(None, None, signing_key, "", None).path(
        ActionId("local", "default", "development", "asking", "question")
    )
    assert team.http.post(link, json=True, headers=bearer(key)).status_code == 200
    details = partial(team.rpc, key, "workflow.RunService/GetActionDetails", actionId=id)
    assert name in str(until(lambda: details()["details"].get("signalInfo")))
    assert team.users("audit", name=name)[-1]["operation"] == "signal"
    team.rpc(key, "workflow.RunService/AbortRun", runId=run)


def test_backfills_and_usage_keep_to_the_callers_projects(team):
    def post(key, path, **body):
        return team.http.post(f"/wingbeat/{path}", json=body, headers={"authorization": f"Bearer {key}"})

    _, key = team.user({"default": "runner", "other": "viewer"})
    ask = {"domain": "development", "trigger": "none", "start": "2025-01-01"}
    assert post(key, "backfills/create", project="default", **ask).status_code == 404
    assert post(key, "backfills/create", project="other", **ask).status_code == 403
    assert post(key, "backfills/list", project="other", domain="development").json() == []
    _, outsider = team.user({"default": "viewer"})
    assert post(outsider, "backfills/list", project="other", domain="development").status_code == 403
    assert [each["project"] for each in post(outsider, "usage").json()] == ["default"]
    assert post(outsider, "usage", project="other").status_code == 409


def test_free_disk_space_is_a_metric(team):
    metrics = team.http.get("/metrics", headers={"authorization": f"Bearer {team.owner}"}).text
    assert float(metrics.partition('wingbeat_disk_free_bytes{folder="data"}')[2].split()[0]) > 0


@pytest.mark.parametrize(
    ("roles", "status"), [({"default": "viewer", "other": "admin"}, 403), ({"default": "runner"}, 409)]
)
def test_restarting_an_app_needs_a_runner_of_its_project(team, member, roles, status):
    answer = team.http.post("/wingbeat/apps/restart", json=id_in("default"), headers=bearer(team.user(roles)[1]))
    assert (answer.status_code, "is stopped" in answer.text) == (status, status == 409)


def test_the_refusal_to_create_a_project_names_the_role_that_would_do(team):
    _, key = team.user({"default": "admin"})
    refused = team.rpc(key, "project.ProjectService/CreateProject", project={"id": "new"})
    assert "needs the admin role in all projects" in refused["message"]
