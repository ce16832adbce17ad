"""The queue in a task's template holds however the task is started, and a queue that was lost is reported."""

import contextlib
import io
import tarfile

import pytest
from connectrpc.errors import ConnectError
from flyteidl2.common.identifier_pb2 import TriggerName
from flyteidl2.settings.settings_service_pb2 import CreateSettingsRequest
from flyteidl2.task.run_pb2 import RunSpec
from flyteidl2.task.task_definition_pb2 import TaskIdentifier, TaskTrigger
from flyteidl2.task.task_service_pb2 import DeployTaskRequest
from flyteidl2.trigger.trigger_service_pb2 import DeployTriggerRequest
from flyteidl2.workflow.run_definition_pb2 import TaskAction

from wingbeat.control.deployments.overlap import overlap_policy
from wingbeat.resources.taskaction import ANNOTATION_QUEUE, ANNOTATION_RUN_QUEUE
from wingbeat.sdk.runtime.queues import QUEUE_KEY

TASK = TaskIdentifier(org="local", project="default", domain="development", name="env.main", version="v1")
TRIGGER = TriggerName(org="local", project="default", domain="development", task_name="env.main", name="nightly")


@pytest.fixture
def more_settings():
    return {"queues": ("gpu", "tenant", "urgent", "spot"), "limited_queues": frozenset({"gpu", "tenant"})}


@pytest.fixture
def deploy(plane, make):
    async def deploy(queue, source=b""):
        """Without a `queue`, as a client without the plugin does."""
        buffer, uri = io.BytesIO(), plane.storage.join("uploads", "code.tar.gz")
        with tarfile.open(fileobj=buffer, mode="w:gz") as archive:
            (member := tarfile.TarInfo("flow.py")).size = len(source)
            archive.addfile(member, io.BytesIO(source))
        await plane.storage.put(uri, buffer.getvalue())
        spec = make.task_spec(args=["--tgz", uri], defaults={"n": 1})
        if queue is not None:
            spec.task_template.config[QUEUE_KEY] = queue
        await plane.tasks.deploy_task(
            DeployTaskRequest(task_id=TASK, spec=spec, triggers=[TaskTrigger(name="nightly")])
        )
        return spec

    return deploy


async def queue_of(plane, name="a0", annotation=ANNOTATION_QUEUE):
    return (await plane.store.get(plane.id("run", name))).metadata.annotations.get(annotation, "")


async def warnings(plane):
    attempts = await plane.control.records.attempts(plane.id("run"))
    return [event.message for each in attempts for event in each.reasons if event.warning and "queue" in event.message]


@pytest.mark.parametrize("start", [{"task_id": TASK}, {"trigger_name": TRIGGER}], ids=["console", "trigger"])
async def test_a_run_of_a_deployed_task_and_its_children_are_in_its_queue(plane, deploy, start):
    await deploy("gpu")
    await plane.create("run", **start)
    await plane.enqueue("run", "child")
    assert (await queue_of(plane), await queue_of(plane, "child"), await warnings(plane)) == ("gpu", "gpu", [])


async def test_a_trigger_that_is_created_by_itself_needs_a_defined_queue(plane, deploy):
    await deploy("")
    request = DeployTriggerRequest(name=TRIGGER, spec={"task_version": "v1", "run_spec": {"queue": "gpus"}})
    with pytest.raises(ConnectError, match="queue 'gpus' of trigger 'nightly'"):
        await plane.triggers.deploy_trigger(request)
    request.spec.run_spec.queue = "gpu"
    assert (await plane.triggers.deploy_trigger(request)).trigger.spec.run_spec.queue == "gpu"


async def test_an_undefined_default_queue_refuses_only_the_runs_that_would_get_it(plane):
    default = {"state": "SETTING_STATE_VALUE", "string_value": "gpus"}
    request = CreateSettingsRequest(key={"org": "local"}, settings={"run": {"default_queue": default}})
    await plane.settings.create_settings(request)
    with pytest.raises(ConnectError, match=r"queue 'gpus' of the setting run\.default_queue"):
        await plane.create("run")
    await plane.create("run", run_spec=RunSpec(queue="gpu"))
    assert await queue_of(plane) == "gpu"


async def test_a_trigger_has_the_overlap_policy_of_its_tasks_queue(plane, deploy):
    await deploy("gpu")
    _, _, trigger = await plane.control.submission.of_trigger(TRIGGER)
    assert overlap_policy(trigger.spec.run_spec, {"gpu": "skip"}) == "skip"


@pytest.mark.parametrize(
    ("own", "of_run", "root"),
    [
        ("gpu", "urgent", "gpu"),
        ("tenant/acme", "tenant/other", "tenant/acme"),
        ("tenant", "tenant/acme", "tenant/acme"),
        ("spot", "urgent", "urgent"),
        ("", "urgent", "urgent"),
    ],
)
async def test_the_queue_of_a_run_replaces_its_tasks_unless_that_lifts_a_limit(plane, deploy, own, of_run, root):
    await deploy(own)
    await plane.create("run", task_id=TASK, run_spec=RunSpec(queue=of_run))
    await plane.enqueue("run", "child")
    assert (await queue_of(plane), await queue_of(plane, "child")) == (root, of_run)
    assert await queue_of(plane, "child", ANNOTATION_RUN_QUEUE) == ""
    assert [f"stays in its own queue {own!r}" in each for each in await warnings(plane)] == [True] * (root != of_run)


@pytest.mark.parametrize("as_child", [False, True], ids=["run", "child"])
@pytest.mark.parametrize(
    ("source", "count"), [(b"queue = deque(['gpu'])", 1), (b"@env.task(queue='spot')", 1), (b"import queue", 0)]
)
async def test_a_run_says_that_a_deployment_without_the_plugin_may_have_lost_a_queue(
    plane, make, deploy, as_child, source, count
):
    spec = await deploy(None, source)
    if as_child:
        await plane.create("run", task_spec=make.task_spec("env.parent"))
        await plane.enqueue("run", "child", task=TaskAction(id=TASK, spec=spec))
    else:
        await plane.create("run", task_id=TASK)
    assert ["deploy the task again" in each for each in await warnings(plane)] == [True] * count


@pytest.mark.parametrize("source", [b"@env.task(queue='gpu')", b'TaskEnvironment("env", queue = "tenant/acme")'])
async def test_a_deployment_without_the_plugin_is_refused_if_its_code_names_a_limited_queue(
    plane, make, deploy, source
):
    spec = await deploy(None, source)
    for start in ({"task_id": TASK}, {"trigger_name": TRIGGER}):
        with pytest.raises(ConnectError, match="deploy the task again"):
            await plane.create("refused", **start)
    await plane.create("run", task_spec=make.task_spec("env.parent"))
    with pytest.raises(ConnectError, match="deploy the task again"):
        await plane.enqueue("run", "child", task=TaskAction(id=TASK, spec=spec))

    await plane.enqueue("run", "child", task=TaskAction(id=TASK, spec=spec, queue="gpu"))
    await plane.create("named", task_id=TASK, run_spec=RunSpec(queue="gpu"))
    await deploy("gpu", source)
    await plane.create("deployed-again", task_id=TASK)
    assert (await plane.store.get(plane.id("deployed-again"))).metadata.annotations[ANNOTATION_QUEUE] == "gpu"


@pytest.mark.parametrize(
    ("source", "is_refused"),
    [
        (b"env = flyte.TaskEnvironment('env', queue=os.environ['QUEUE'])", True),
        (b"@env.task(queue=settings.GPU)\ndef main(): ...", True),
        (b"other = env.clone_with('other', queue='g' + kind)", True),
        (b"env = flyte.TaskEnvironment('env', queue=None); Worker(queue=jobs); main.override(queue=name)", False),
    ],
)
async def test_a_deployment_without_the_plugin_is_refused_if_its_code_computes_a_queue(
    plane, deploy, source, is_refused
):
    await deploy(None, source)
    with pytest.raises(ConnectError, match="computes a queue") if is_refused else contextlib.nullcontext():
        await plane.create("run", task_id=TASK)
