"""What users get of a pod's output: no secrets, and the last lines of an init container that is in the way."""

import asyncio

import pytest
from flyteidl2.core import execution_pb2, tasks_pb2
from structlog.testing import capture_logs

from wingbeat.kubernetes import ClusterSecrets, Unreachable
from wingbeat.kubernetes.secrets import Scope
from wingbeat.plugins.common.mask import Mask
from wingbeat.resources import ActionPhase

from .test_endings import POD, ROOT, events, has_event
from .test_log_archive import cluster as cluster
from .test_log_archive import kind as kind
from .test_nodes import why
from .world import task_action

pytestmark = pytest.mark.kubernetes

VALUE, SCOPE = "hunter-7Qx-of-the-marsh", Scope("p", "d")
LONG_AGO = "2026-01-02T03:04:05Z"
ABOUT = {"image": "example/image:1", "imageID": "", "restartCount": 0, "ready": False}
HEADING = "[the task has not started; this is the output of the init container vault]"


async def with_secret(cluster, *, file=False, init=False):
    """Returns the secrets, once there is the pod of a task that has one."""
    secrets = cluster.plugin._secrets = ClusterSecrets(cluster.own, cluster.namespace)
    await secrets.create(SCOPE, "token", VALUE.encode())
    action = task_action(storage=cluster.storage)
    template = tasks_pb2.TaskTemplate.FromString(action.spec.task_template)
    template.security_context.secrets.add(key="token", mount_requirement=2 if file else 1)
    action.spec.task_template = template.SerializeToString()
    if init:
        inject_init_container(cluster)
    await cluster.add(action)
    await cluster.pod()
    return secrets


def inject_init_container(cluster):
    """As a webhook does."""
    create = cluster.plugin._create

    async def injected(body):
        body["spec"]["initContainers"] = [{"name": "vault", "image": "example/vault:1"}]
        return await create(body)

    cluster.plugin._create = injected


def stored(cluster):
    return b"".join(path.read_bytes() for path in cluster.folder.rglob("*.log")).decode()


@pytest.mark.parametrize("file", [False, True], ids=["variable", "file"])
async def test_a_secret_is_masked_in_the_live_log_the_archive_the_error_and_its_traceback(cluster, file):
    await with_secret(cluster, file=file)
    await cluster.prints(POD, f"token {VALUE}")
    await cluster.runs()
    assert await cluster.log() == ["token ***"]
    await cluster.prints(POD, "Traceback (most recent call last):", '  File "a.py"', f"ValueError: {VALUE}", last=True)
    said = execution_pb2.ErrorDocument()
    said.error.code, said.error.message, said.error.origin = "ValueError", f"bad {VALUE}", 1
    prefix = (await cluster.pod())["spec"]["containers"][0]["args"][1]
    await cluster.storage.put(prefix + "/error.pb", said.SerializeToString())
    await cluster.ends()
    error = (await cluster.phase(ActionPhase.FAILED)).error
    assert error.message == "bad ***" and error.traceback.endswith("ValueError: ***")
    await cluster.archived("token ***", "Traceback (most recent call last):", '  File "a.py"', "ValueError: ***")
    assert VALUE not in stored(cluster)


async def test_a_secret_of_another_task_of_the_run_is_masked_in_the_archive(cluster):
    async def of_run(run):
        return Mask(frozenset([b"of-a-sibling"] if run == ROOT.run_id else []))

    cluster.plugin.cluster.pods.masks.of_run = of_run
    await with_secret(cluster)
    await cluster.prints(POD, f"{VALUE} and of-a-sibling", last=True)
    await cluster.ends(exit_code=3)
    await cluster.archived("*** and ***")


async def test_a_secret_is_masked_in_the_last_lines_of_a_crash_even_where_the_kubelet_has_cut_it(cluster):
    await with_secret(cluster)
    await cluster.ends(exit_code=3, message=f"{VALUE[5:]}\n{'.' * 2040}\ndying with {VALUE}")
    error = (await cluster.phase(ActionPhase.FAILED)).error
    assert error.message.endswith("dying with ***") and VALUE[5:] not in error.message


@pytest.mark.parametrize("rotation", ["replaced", "deleted"])
async def test_the_value_that_a_pod_started_with_is_masked_after_a_rotation(cluster, rotation):
    secrets = await with_secret(cluster)
    await cluster.prints(POD, f"token {VALUE}", last=True)
    await cluster.runs()

    async def known():
        return cluster.plugin.cluster.pods.masks._values

    await cluster.until(known, "the server has read the secret")
    await (secrets.update(SCOPE, "token", b"another") if rotation == "replaced" else secrets.delete(SCOPE, "token"))
    await cluster.ends(exit_code=3)
    assert (await cluster.phase(ActionPhase.FAILED)).error.message.endswith("token ***")
    await cluster.archived("token ***")


async def test_a_log_is_not_served_while_its_secrets_cannot_be_read(cluster, monkeypatch):
    await with_secret(cluster)
    await cluster.prints(POD, f"token {VALUE}")
    await cluster.runs()
    request = cluster.own.request

    async def without_secrets(method, path, **options):
        if "/secrets/" in path:
            raise Unreachable("down")
        return await request(method, path, **options)

    monkeypatch.setattr(cluster.own, "request", without_secrets)
    (line,) = await cluster.log()
    assert line == f"the log of pod {POD} is unavailable: its secrets cannot be read to mask them: down"


async def init_container(cluster, state, phase="Pending"):
    await cluster.report(
        POD,
        phase=phase,
        conditions=[{"type": "PodScheduled", "status": "True"}],
        initContainerStatuses=[
            {**ABOUT, "name": "mesh", "ready": True, "state": {"running": {"startedAt": LONG_AGO}}},
            {**ABOUT, "name": "vault", "state": state},
        ],
        containerStatuses=[{**ABOUT, "name": POD, "state": {"waiting": {"reason": "PodInitializing"}}}],
    )


async def test_an_init_container_that_keeps_running_is_named_with_its_last_lines(cluster):
    async def follow():
        async for line in cluster.source.read(ROOT, 1, follow=True):
            followed.append(line.text)

    async def has_followed(last):
        return followed[-1:] == [last]

    await with_secret(cluster, init=True)
    await cluster.prints(POD, f"cannot log in with {VALUE}", last=True)
    await init_container(cluster, {"waiting": {"reason": "PodInitializing"}})
    await cluster.phase(ActionPhase.INITIALIZING)
    await init_container(cluster, {"running": {"startedAt": LONG_AGO}})
    await has_event(cluster, "the init container vault is still running")
    await why(cluster, "cannot log in with ***")
    assert (await cluster.records.attempts(ROOT))[0].logs_available
    assert await cluster.log() == [HEADING, "cannot log in with ***"]
    followed = []
    following = asyncio.create_task(follow())
    await cluster.until(lambda: has_followed("cannot log in with ***"), "its output is followed")
    del cluster.kubelet.logs[POD].lines[:]
    await cluster.prints(POD, "the task's own", last=True)
    await cluster.writes_outputs()
    await cluster.ends()
    await following
    assert followed[-2:] == ["cannot log in with ***", "the task's own"]


async def test_an_init_container_that_fails_is_named_with_its_last_lines(cluster):
    inject_init_container(cluster)
    await cluster.create()
    await cluster.prints(POD, "permission denied", last=True)
    await init_container(cluster, {"terminated": {"exitCode": 1}}, "Failed")
    await has_event(cluster, "the init container vault exited with code 1")
    assert "permission denied" in await events(cluster)
    await cluster.archived(HEADING, "permission denied")


@pytest.mark.parametrize("query", [None, {"dryRun": "All"}], ids=["direct", "aiohttp"])
async def test_a_misspelled_key_that_the_api_server_drops_is_logged_once(cluster, query):
    spec = {"containers": [{"name": "c", "image": "i"}], "tolerations": [{"key": "gpu", "efect": "NoSchedule"}]}
    with capture_logs() as logged:
        for name in ("first", "second"):
            pod = {"metadata": {"name": name}, "spec": spec}
            await cluster.own.request("POST", f"/api/v1/namespaces/{cluster.namespace}/pods", body=pod, query=query)
    assert [each["field"] for each in logged if "field" in each] == ["spec.tolerations[0].efect"]


async def test_a_pod_with_a_misspelled_field_is_refused(cluster):
    action = task_action(storage=cluster.storage, retries=3)
    template = tasks_pb2.TaskTemplate.FromString(action.spec.task_template)
    container = {"name": "main", "image": "i", "args": ["a0"], "securityContext": {"runAsNonroot": True}}
    template.k8s_pod.pod_spec.update({"containers": [container]})
    template.k8s_pod.primary_container_name = "main"
    action.spec.task_template = template.SerializeToString()
    await cluster.add(action)
    record = await cluster.phase(ActionPhase.FAILED)
    assert (record.error.code, record.attempts) == ("BadRequest", 1)
    assert 'unknown field "spec.containers[0].securityContext.runAsNonroot"' in record.error.message
    assert not await cluster.pods()
