"""Images: looked up by their tag, built by a run of the built-in task, and checked when a task that names one comes."""

from __future__ import annotations

import datetime as dt
import sys

import pytest
from connectrpc.code import Code
from connectrpc.errors import ConnectError
from flyteidl2.common.identifier_pb2 import ProjectIdentifier
from flyteidl2.core.security_pb2 import Secret
from flyteidl2.core.tasks_pb2 import RuntimeMetadata
from flyteidl2.dataproxy.dataproxy_service_pb2 import GetActionDataRequest
from flyteidl2.imagebuilder.payload_pb2 import GetImageRequest
from flyteidl2.task.run_pb2 import RunSpec
from flyteidl2.task.task_definition_pb2 import TaskIdentifier
from flyteidl2.task.task_service_pb2 import GetTaskDetailsRequest, ListTasksRequest
from flyteidl2.workflow.run_service_pb2 import WatchActionDetailsRequest

from wingbeat.engine.facts import parse_template, task_facts
from wingbeat.images.store import Environment
from wingbeat.resources import ActionPhase, ErrorInfo

DIGEST = "0123456789abcdef01234567"
OWN = f"{sys.version_info[0]}.{sys.version_info[1]}"
BUILD = TaskIdentifier(org="local", project="system", domain="production", name="build-image", version="builtin")


async def refused(call) -> ConnectError:
    with pytest.raises(ConnectError) as caught:
        await call
    return caught.value


def ready(plane, name: str = "flyte:abc", **fields) -> Environment:
    """An environment in the store."""
    environment = Environment(
        digest=DIGEST,
        interpreter=sys.executable,
        python_version="3.12.1",
        created_at=dt.datetime.now(dt.UTC),
        **{"sdk_version": "2.12.1", **fields},
    )
    with plane.environments.build(DIGEST, lambda: None) as stage:
        stage.commit(environment)
    plane.environments.set_name(name, DIGEST)
    return environment


async def build(plane, make, name: str = "build", **fields):
    given = make.inputs(spec="s", context="", target_image="flyte:abc")
    return await plane.create(name, task_id=BUILD, inputs=given, **fields)


async def test_the_builder_is_found_like_any_task(plane):
    project = ProjectIdentifier(name="system", domain="production")
    (task,) = (await plane.tasks.list_tasks(ListTasksRequest(project_id=project))).tasks
    details = await plane.tasks.get_task_details(GetTaskDetailsRequest(task_id=task.task_id))
    names = [v.key for v in details.details.spec.task_template.interface.inputs.variables]
    assert names == ["context", "spec", "target_image"]


async def test_a_build_is_an_ordinary_run_of_our_own_command_in_the_users_project(plane, make):
    run = await build(plane, make)
    assert run.action.status.phase == ActionPhase.QUEUED
    action = await plane.store.get(plane.id("build"))
    template = parse_template(action.spec.task_template)
    assert (action.spec.project, action.spec.task_type) == ("default", "python")
    assert [*template.container.command, *template.container.args] == ["build", "{{.input}}"]
    facts = task_facts(action.spec.task_template)
    assert (facts.max_runtime, facts.max_attempts, facts.discoverable) == (60, 1, False)
    assert {r.value for r in template.container.resources.limits} == {"4Gi"}


async def test_of_what_the_client_says_of_the_builder_only_the_secrets_are_taken(plane, make):
    details = await plane.tasks.get_task_details(GetTaskDetailsRequest(task_id=BUILD))
    spec = details.details.spec
    template = spec.task_template
    template.container.args[:] = ["sh", "-c", "anything"]
    template.container.image = "elsewhere"
    template.metadata.retries.retries = 9
    template.security_context.secrets.add(
        group="g", key="index-token", mount_requirement=Secret.MountType.FILE, env_var="PATH"
    )
    given = make.inputs(spec="s", context="", target_image="flyte:abc")
    await plane.create("build", task_spec=spec, inputs=given)
    action = await plane.store.get(plane.id("build"))
    template = parse_template(action.spec.task_template)
    assert template.container.args == ["build", "{{.input}}"]
    assert template.container.image == "wingbeat:builder"
    assert task_facts(action.spec.task_template).max_attempts == 1
    (secret,) = template.security_context.secrets
    kind = (secret.group, secret.key, secret.mount_requirement, secret.env_var)
    assert kind == ("g", "index-token", Secret.MountType.ENV_VAR, "index-token")


async def test_a_build_that_is_forced_says_so_to_the_command(plane, make):
    run_spec = RunSpec()
    run_spec.cache_config.overwrite_cache = True
    await build(plane, make, run_spec=run_spec)
    action = await plane.store.get(plane.id("build"))
    assert parse_template(action.spec.task_template).container.args[-1] == "--force"


async def test_outputs_of_a_build_that_failed_are_refused_with_what_the_build_said(plane, make):
    await build(plane, make)
    error = ErrorInfo("no such package: wren>=9", code="ImageBuildFailed", kind="USER")
    await plane.happens("build", "a0", ActionPhase.FAILED, error=error)
    refusal = await refused(plane.data.get_action_data(GetActionDataRequest(action_id=plane.action_id("build"))))
    assert refusal.code is Code.FAILED_PRECONDITION
    assert "no such package: wren>=9" in refusal.message and "flyte get logs build" in refusal.message


async def test_a_build_that_was_refused_before_its_client_watches_gives_the_reason(plane, make):
    await build(plane, make)
    await plane.happens("build", "a0", ActionPhase.FAILED, error=ErrorInfo("no login", code="RegistryRefused"))
    watch = plane.runs.watch_action_details(WatchActionDetailsRequest(action_id=plane.action_id("build")))
    assert "no login" in (await refused(anext(watch))).message


async def test_outputs_of_a_build_that_was_aborted_are_refused_with_the_reason(plane, make):
    await build(plane, make)
    await plane.happens("build", "a0", ActionPhase.ABORTED, abort_reason="too slow")
    refusal = await refused(plane.data.get_action_data(GetActionDataRequest(action_id=plane.action_id("build"))))
    assert "was aborted: too slow" in refusal.message


async def test_an_image_that_was_not_built_is_not_found_so_that_the_client_builds_it(plane):
    request = GetImageRequest()
    request.id.name = "flyte:abc"
    error = await refused(plane.images.get_image(request))
    assert (error.code, "flyte:abc" in error.message) == (Code.NOT_FOUND, True)


async def test_an_image_that_was_built_is_found_with_the_run_that_built_it(plane):
    ready(plane, build_run="local/default/development/r1")
    request = GetImageRequest()
    request.id.name = "flyte:abc"
    image = (await plane.images.get_image(request)).image
    assert (image.fqin, image.id.name) == (f"env:flyte:abc@{DIGEST}", "flyte:abc")
    assert (image.build_run.project, image.build_run.domain, image.build_run.name) == ("default", "development", "r1")


async def test_a_task_with_an_environment_that_is_ready_is_taken(plane, make):
    ready(plane)
    await plane.create("hello", task_spec=make.task_spec(image=f"env:flyte:abc@{DIGEST}"))


async def test_a_task_with_an_environment_of_old_is_taken_when_there_is_one_of_its_name(plane, make):
    ready(plane)
    await plane.create("hello", task_spec=make.task_spec(image="env:flyte:abc"))


async def test_a_task_with_an_environment_that_can_be_built_again_is_taken(plane, make):
    plane.environments.save_recipe(DIGEST, b"", None)
    await plane.create("hello", task_spec=make.task_spec(image=f"env:flyte:abc@{DIGEST}"))


@pytest.mark.parametrize("image", [f"env:flyte:abc@{DIGEST}", "env:flyte:abc"])
async def test_a_task_with_an_environment_that_nobody_knows_is_refused_with_the_way_to_forget_it(plane, make, image):
    error = await refused(plane.create("hello", task_spec=make.task_spec(image=image)))
    assert error.code is Code.INVALID_ARGUMENT
    assert "flyte:abc of task env.main" in error.message and "flyte delete local-cache" in error.message


async def test_a_default_image_of_a_python_that_is_not_here_is_refused(plane, make):
    spec = make.task_spec(image="ghcr.io/flyteorg/flyte:py3.7-v2.12.1")
    error = await refused(plane.create("hello", task_spec=spec))
    assert (error.code, error.message) == (Code.INVALID_ARGUMENT, "there is no Python 3.7 here")


@pytest.mark.parametrize("image", ["any", f"env:flyte:abc@{DIGEST}"])
@pytest.mark.parametrize(("theirs", "accepted"), [("2.5.5", True), ("2.99.0", True), ("2.5.4", False)])
async def test_a_task_is_accepted_with_any_sdk_that_can_be_installed(plane, make, image, theirs, accepted):
    ready(plane, sdk_version="2.11.0")
    spec = make.task_spec(image=image)
    runtime = spec.task_template.metadata.runtime
    runtime.type, runtime.flavor, runtime.version = RuntimeMetadata.FLYTE_SDK, "python", theirs
    if accepted:
        assert (await plane.create("hello", task_spec=spec)).action.status.phase == ActionPhase.QUEUED
    else:
        assert "needs flyte 2.5.5 or newer" in (await refused(plane.create("hello", task_spec=spec))).message


@pytest.mark.parametrize("version", ["0.2.0b9", "2.0.0b30", "2.0.12", "2.5.4"])
async def test_an_sdk_that_is_too_old_is_refused_with_the_minimum_version(plane, make, version):
    spec = make.task_spec(image=f"ghcr.io/flyteorg/flyte:py{OWN}-v{version}")
    runtime = spec.task_template.metadata.runtime
    runtime.type, runtime.flavor, runtime.version = RuntimeMetadata.FLYTE_SDK, "python", version
    error = await refused(plane.create("hello", task_spec=spec))
    assert f"flyte {version}, but Wingbeat needs flyte 2.5.5 or newer" in error.message


@pytest.mark.parametrize("more_settings", [{"queues": ("gpu",)}])
async def test_a_build_on_a_server_with_queues_is_not_told_to_be_deployed_again(plane, make):
    await build(plane, make)
    attempts = await plane.control.records.attempts(plane.id("build"))
    assert [reason.message for attempt in attempts for reason in attempt.reasons if reason.warning] == []
