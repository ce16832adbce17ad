"""Deploying, stopping, starting, rolling back and deleting apps, through the services that the SDK calls."""

import asyncio
import re

import msgspec
import pytest
from connectrpc.code import Code
from connectrpc.errors import ConnectError
from flyteidl2.app.app_definition_pb2 import Spec, Status
from flyteidl2.app.app_payload_pb2 import DeleteRequest
from flyteidl2.project.project_service_pb2 import CreateProjectRequest, Project, ProjectState, UpdateProjectRequest

from wingbeat.apps.backend import AppId, Replica, ReplicaState, RestartStatus
from wingbeat.apps.knative.template import Templates, TemplateSettings
from wingbeat.control.rpc.errors import NotNow
from wingbeat.control.tenancy.projects import ProjectApi
from wingbeat.execution import Contract
from wingbeat.execution.credentials import PREFIX, Workload, verify
from wingbeat.server.kubernetes.workloads import workload_checks

S = Status.DeploymentStatus
ACTIVE, STOPPED, FAILED = S.DEPLOYMENT_STATUS_ACTIVE, S.DEPLOYMENT_STATUS_STOPPED, S.DEPLOYMENT_STATUS_FAILED


async def refused(work) -> ConnectError:
    with pytest.raises(ConnectError) as caught:
        await work
    return caught.value


async def test_a_deployed_app_becomes_active_and_has_its_url(serving):
    created = await serving.deploy("web")
    assert created.metadata.revision == 1
    assert created.status.ingress.public_url == "http://web-default-development.localhost:30081"
    active = await serving.until("web", ACTIVE)
    assert active.status.current_replicas == 1
    assert [c.revision for c in active.status.conditions] == [1] * len(active.status.conditions)


async def test_the_overview_adds_no_words_to_a_state_that_says_it_all(serving):
    await serving.deploy("web")
    await serving.until("web", ACTIVE)
    [web] = await serving.serving.overview()
    assert (web.state, web.message) == ("running", "")


@pytest.mark.every_back_end
async def test_deploying_the_same_again_changes_nothing(serving, make):
    await serving.deploy("web")
    active = await serving.until("web", ACTIVE)
    again = await serving.deploy("web")
    assert again.metadata.revision == 1
    assert again.status.conditions == active.status.conditions


async def test_another_description_is_kept_without_a_new_revision(serving, make):
    await serving.deploy("web")
    await serving.until("web", ACTIVE)
    described = make.spec()
    described.profile.short_description = "greets"
    again = await serving.deploy("web", described)
    assert (again.metadata.revision, again.spec.profile.short_description) == (1, "greets")


async def test_another_variable_is_a_new_revision(serving, make):
    await serving.deploy("web")
    changed = await serving.deploy("web", make.spec(greeting="ada"))
    assert changed.metadata.revision == 2
    active = await serving.until("web", ACTIVE)
    assert active.status.conditions[-1].revision == 2


@pytest.mark.every_back_end
async def test_fifty_deployments_at_once_make_one_app_with_one_revision(serving):
    apps = await asyncio.gather(*[serving.deploy("web") for _ in range(50)])
    assert {app.metadata.revision for app in apps} == {1}
    assert {revision.number for revision in serving.backend.applied} == {1}


@pytest.mark.every_back_end
async def test_a_stopped_app_keeps_its_url_and_comes_back_as_it_was(serving):
    await serving.deploy("web")
    app = await serving.until("web", ACTIVE)
    stopped = await serving.update(app, Spec.DESIRED_STATE_STOPPED, "enough")
    assert stopped.status.conditions[-1].deployment_status == STOPPED
    assert stopped.status.ingress == app.status.ingress
    assert stopped.status.created_at == app.status.created_at
    assert stopped.spec.desired_state == Spec.DESIRED_STATE_STOPPED
    first, second = await serving.get("web"), await serving.get("web")
    assert first.status.conditions[-1].last_transition_time == second.status.conditions[-1].last_transition_time
    started = await serving.update(stopped, Spec.DESIRED_STATE_STARTED)
    assert started.metadata.revision == 1
    assert started.status.conditions[-1].deployment_status != STOPPED
    await serving.until("web", ACTIVE)


@pytest.mark.every_back_end
async def test_stopping_twice_and_starting_twice_is_as_good_as_once(serving):
    await serving.deploy("web")
    app = await serving.until("web", ACTIVE)
    for _ in range(2):
        stopped = await serving.update(app, Spec.DESIRED_STATE_STOPPED)
        assert stopped.status.conditions[-1].deployment_status == STOPPED
    for _ in range(2):
        await serving.update(stopped, Spec.DESIRED_STATE_STARTED)
    assert (await serving.until("web", ACTIVE)).metadata.revision == 1


async def test_the_same_spec_deployed_to_a_stopped_app_starts_it(serving):
    app = await serving.deploy("web")
    await serving.update(app, Spec.DESIRED_STATE_STOPPED)
    await serving.deploy("web")
    assert (await serving.until("web", ACTIVE)).metadata.revision == 1


async def test_an_app_can_be_deployed_stopped(serving, make):
    asleep = make.spec()
    asleep.desired_state = Spec.DESIRED_STATE_STOPPED
    created = await serving.deploy("web", asleep)
    assert created.status.conditions[-1].deployment_status == STOPPED
    assert serving.backend.applied == []


@pytest.mark.every_back_end
async def test_an_update_made_from_an_old_revision_is_aborted_and_changes_nothing(serving, make):
    old = await serving.deploy("web")
    await serving.deploy("web", make.spec(greeting="ada"))
    old.spec.CopyFrom(make.spec(greeting="grace"))
    error = await refused(serving.update(old))
    assert error.code is Code.ABORTED
    assert "is now at revision 2" in error.message
    assert (await serving.get("web")).spec.container.env[0].value == "ada"


async def test_an_old_handle_can_still_stop_and_start_the_app(serving, make):
    old = await serving.deploy("web")
    await serving.deploy("web", make.spec(greeting="ada"))
    stopped = await serving.update(old, Spec.DESIRED_STATE_STOPPED)
    assert (stopped.metadata.revision, stopped.spec.container.env[0].value) == (2, "ada")
    started = await serving.update(old, Spec.DESIRED_STATE_STARTED)
    assert (started.metadata.revision, started.spec.container.env[0].value) == (2, "ada")


@pytest.mark.every_back_end
async def test_a_broken_update_is_told_as_failed_while_the_old_revision_serves(serving, make):
    await serving.deploy("web")
    await serving.until("web", ACTIVE)
    await serving.deploy("web", make.spec("raise SystemExit(3)"))
    failed = await serving.until("web", FAILED)
    assert re.match("revision 1 keeps serving; .*exited with code 3", failed.status.conditions[-1].message)
    assert failed.status.current_replicas == 1


async def test_deploying_again_what_has_failed_tries_again(serving, make):
    broken = make.spec("raise SystemExit(3)")
    await serving.deploy("web", broken)
    await serving.until("web", FAILED)
    again = await serving.deploy("web", broken)
    assert again.metadata.revision == 2


async def test_a_rollback_is_a_new_revision_with_the_old_spec(serving, make):
    await serving.deploy("web", make.spec(greeting="ada"))
    await serving.until("web", ACTIVE)
    await serving.deploy("web", make.spec("raise SystemExit(3)"))
    await serving.until("web", FAILED)
    record = await serving.serving.lifecycle.roll_back(serving.id("web"))
    assert record.revision == 3
    active = await serving.until("web", ACTIVE)
    assert active.spec.container.env[0].value == "ada"


async def test_a_rollback_leaves_a_stopped_app_stopped(serving, make):
    lifecycle, app = serving.serving.lifecycle, serving.id("web")
    for number, greeting in enumerate(("ada", "bob"), 1):
        await serving.deploy("web", make.spec(greeting=greeting))
        await serving.until("web", ACTIVE, revision=number)
    await lifecycle.stop(app)
    record = await lifecycle.roll_back(app)
    assert (record.revision, record.running) == (3, False)
    await lifecycle.start(app)
    assert (await serving.until("web", ACTIVE, revision=3)).spec.container.env[0].value == "ada"


@pytest.mark.every_back_end
async def test_a_deleted_app_is_gone_and_deleting_it_again_says_so(serving, make):
    await serving.deploy("web")
    await serving.apps.delete(DeleteRequest(app_id=make.identifier("web")))
    assert (await refused(serving.get("web"))).code is Code.NOT_FOUND
    error = await refused(serving.apps.delete(DeleteRequest(app_id=make.identifier("web"))))
    assert error.code is Code.NOT_FOUND  # which the SDK passes over
    created = await serving.deploy("web")
    assert created.status.ingress.public_url == "http://web-default-development.localhost:30081"


async def test_apps_come_back_after_a_restart_and_stopped_ones_stay_stopped(start):
    first = await start()
    await first.deploy("web")
    await first.until("web", ACTIVE)
    stopped = await first.deploy("off")
    await first.update(stopped, Spec.DESIRED_STATE_STOPPED)
    await first.end()
    second = await start()
    while not second.backend.applied or (await second.backend.observe(second.id("web"))).serving != 1:
        await asyncio.sleep(0)
    assert {revision.app.name for revision in second.backend.applied} == {"web"}


@pytest.mark.every_back_end
async def test_a_deletion_that_a_crash_has_cut_off_is_finished_by_the_next_server(start, make):
    first = await start()
    await first.deploy("web")

    async def crash(app):
        raise OSError("gone")

    first.backend.delete = crash
    deleting = asyncio.ensure_future(first.apps.delete(DeleteRequest(app_id=make.identifier("web"))))
    while not (await first.db.read(lambda c: c.query("SELECT deleting FROM apps")))[0][0]:
        pass
    deleting.cancel()
    await first.end()
    second = await start()
    while await second.db.read(lambda c: c.query("SELECT 1 FROM apps")):
        pass
    assert (await refused(second.get("web"))).code is Code.NOT_FOUND


@pytest.mark.parametrize("step", ["first", "changed", "stopped", "started"])
@pytest.mark.every_back_end
async def test_what_a_crash_has_cut_off_is_done_by_the_next_server(start, make, step):
    first = await start()
    if step != "first":
        app = await first.deploy("web")
        await first.until("web", ACTIVE)
    if step == "started":
        app = await first.update(app, Spec.DESIRED_STATE_STOPPED)

    async def crash(_):
        raise OSError("gone")

    first.backend.apply = crash
    first.backend.stop, end = crash, first.backend.stop
    work = {
        "first": lambda: first.deploy("web"),
        "changed": lambda: first.deploy("web", make.spec(greeting="ada")),
        "stopped": lambda: first.update(app, Spec.DESIRED_STATE_STOPPED),
        "started": lambda: first.update(app, Spec.DESIRED_STATE_STARTED),
    }[step]
    written = asyncio.Event()
    first.db.subscribe("apps", lambda _: written.set())
    doing = asyncio.ensure_future(work())
    await written.wait()
    doing.cancel()
    first.backend.stop = end
    await first.end()
    second = await start()
    if step == "stopped":
        assert (await second.get("web")).status.conditions[-1].deployment_status == STOPPED
        assert second.backend.applied == []
    else:
        active = await second.until("web", ACTIVE)
        assert active.metadata.revision == (2 if step == "changed" else 1)


@pytest.mark.every_back_end
async def test_other_settings_of_the_server_make_a_new_revision(start, make):
    first = await start()
    await first.deploy("web")
    await first.until("web", ACTIVE)
    await first.end()
    second = await start(contract=Contract(endpoint="http://127.0.0.1:1", extra={"REGION": "home"}))
    await second.until("web", ACTIVE, revision=2)
    assert second.backend.applied[-1].env["REGION"] == "home"


async def test_a_rollback_passes_over_revisions_that_only_other_settings_have_made(start, make):
    first = await start()
    for number, greeting in enumerate(("one", "two"), 1):
        await first.deploy("web", make.spec(greeting=greeting))
        await first.until("web", ACTIVE, revision=number)
    await first.end()
    second = await start(contract=Contract(endpoint="http://127.0.0.1:1", extra={"REGION": "home"}))
    await second.until("web", ACTIVE, revision=3)
    await second.serving.lifecycle.roll_back(second.id("web"))
    await second.until("web", ACTIVE, revision=4)
    assert second.backend.applied[-1].env["GREETING"] == "one"


async def test_another_port_of_the_server_is_told_to_apps_without_a_new_revision(start):
    first = await start()
    await first.deploy("web")
    await first.until("web", ACTIVE)
    await first.end()
    moved = Contract(endpoint="http://127.0.0.1:2", apps_address="http://127.0.0.1:3")
    second = await start(contract=moved)
    while not second.backend.applied:  # it has been active all the time
        await asyncio.sleep(0.01)
    applied = second.backend.applied[-1]
    assert (applied.number, applied.env["_U_EP_OVERRIDE"]) == (1, "http://127.0.0.1:2")
    assert applied.env["INTERNAL_APP_ENDPOINT_PATTERN"].startswith("http://127.0.0.1:3/")


@pytest.mark.every_back_end
async def test_an_app_stopped_while_it_starts_stays_stopped(serving):
    app = await serving.deploy("web")
    await serving.update(app, Spec.DESIRED_STATE_STOPPED)
    while (seen := await serving.backend.observe(serving.id("web"))).replicas or seen.serving:
        await asyncio.sleep(0.05)  # Pods end asynchronously.
    assert (await serving.get("web")).status.conditions[-1].deployment_status == STOPPED


@pytest.mark.every_back_end
async def test_archiving_stops_the_apps_of_a_project_until_they_are_started_again(serving):
    api, lifecycle = ProjectApi(serving.db, serving.projects), serving.serving.lifecycle

    async def update(state):
        await api.update_project(UpdateProjectRequest(project=Project(id="default", state=state)), None)

    async def running():
        others = [AppId("local", "default", "staging", "web"), AppId("local", "other", "development", "web")]
        return [(await lifecycle.get(app)).running for app in (serving.id("web"), *others)]

    await api.create_project(CreateProjectRequest(project=Project(id="other")), None)
    for place in ({}, {"domain": "staging"}, {"project": "other"}):
        await serving.deploy("web", **place)
    await serving.until("web", ACTIVE)
    await update(ProjectState.PROJECT_STATE_ACTIVE)
    assert await running() == [True, True, True]

    await update(ProjectState.PROJECT_STATE_ARCHIVED)
    assert await running() == [False, False, True]
    app = await serving.until("web", STOPPED)
    assert not (await serving.backend.observe(serving.id("web"))).serving
    with pytest.raises(NotNow, match="archived"):
        await lifecycle.start(serving.id("web"))
    with pytest.raises(ConnectError, match="archived"):
        await serving.update(app, Spec.DESIRED_STATE_STARTED)

    await update(ProjectState.PROJECT_STATE_ACTIVE)
    assert await running() == [False, False, True]
    await lifecycle.start(serving.id("web"))
    await serving.until("web", ACTIVE)


async def test_a_restart_in_progress_outlives_a_deployment_and_the_server_and_clients_do_not_see_it(start, make):
    first = await start()
    await first.deploy("web")
    await first.until("web", ACTIVE)
    restart = (await first.serving.lifecycle.restart(first.id("web"))).restart  # This back end never finishes one.
    assert restart and not (await first.deploy("web")).metadata.labels
    await first.end()
    second = await start()
    while not second.backend.applied:
        await asyncio.sleep(0.01)
    assert (second.backend.applied[-1].number, second.backend.applied[-1].restart) == (1, restart)
    assert not (await second.serving.lifecycle.stop(second.id("web"))).restart


async def test_a_finished_restart_and_a_deletion_revoke_the_tokens_of_an_app_on_a_cluster(start, monkeypatch):
    contract = Contract(endpoint="http://127.0.0.1:1", signing_key=b"key")
    serving = await start(contract=contract, cluster=Templates(TemplateSettings()))
    tokens, apps, web = [], serving.serving, serving.id("web")
    is_valid = workload_checks(serving.db, None, "flyte")["app"]

    async def valid():
        token = serving.backend.applied[-1].env["_U_EP_OVERRIDE"].rpartition("/")[2]
        tokens.extend({token} - {*tokens})
        return [await is_valid(msgspec.json.decode(verify(b"key", PREFIX, each), type=Workload)) for each in tokens]

    async def end_restart(ending=(), **how):
        seen, id = await serving.backend.observe(web), (await apps.lifecycle.get(web)).restart
        await apps.reconciler._tell(
            web, msgspec.structs.replace(seen, replicas=ending, restart=RestartStatus(id=id, **how))
        )

    await serving.deploy("web")
    assert await valid() == [True]
    await serving.until("web", ACTIVE)
    await apps.lifecycle.restart(web)
    assert await valid() == [True, True], "the old replicas still serve"
    await end_restart(failure="they crash")
    await apps.reconciler.settle(web)
    assert await valid() == [True, True]
    await apps.lifecycle.restart(web)
    created = (await apps.lifecycle.get(web)).created_at
    monkeypatch.setattr(apps.reconciler, "_begin", lambda app: None)  # It would report this back end's own replicas.
    await end_restart(
        (Replica(app=web, revision=1, name="old", state=ReplicaState.DRAINING, started_at=created),), done=True
    )
    assert await valid() == [True, True, True], "they finish their requests"
    monkeypatch.undo()
    await apps.reconciler.settle(web)
    assert await valid() == [False, False, True]
    await apps.lifecycle.delete(web)
    await serving.deploy("web")
    assert await valid() == [False, False, False, True]


async def test_restarting_an_app_that_has_failed_tries_it_again(serving, make):
    await serving.deploy("web", make.spec("raise SystemExit(3)"))
    await serving.until("web", FAILED)
    record = await serving.serving.lifecycle.restart(serving.id("web"))
    assert (record.revision, record.restart) == (2, 0)
