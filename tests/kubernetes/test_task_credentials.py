"""Whoever may read pods, jobs and TaskActions, but no Secrets, finds no credential."""

import base64
import json

import pytest
import yaml
from flyteidl2.core import tasks_pb2

from wingbeat.execution import Contract
from wingbeat.execution.credentials import Workload
from wingbeat.kubernetes.secrets import SECRETS
from wingbeat.plugins.operators import RAY
from wingbeat.plugins.operators.ray import CLUSTERS
from wingbeat.plugins.pod import credentials
from wingbeat.resources import ActionPhase, RunId
from wingbeat.stores.kubernetes import TASKACTIONS

from .jobs import Operator
from .test_operators import KINDS, RAY_TASK
from .test_shared_pods import cluster as shared  # noqa: F401
from .world import RUN, World

pytestmark = [pytest.mark.kubernetes, pytest.mark.timeout(400)]

KEY, ENDPOINT = b"k" * 32, "http://127.0.0.1:9"
OF_RUN = Workload("run", RUN.org, RUN.project, RUN.domain, RUN.run).endpoint(ENDPOINT, KEY)


@pytest.fixture(autouse=True)
def authentication(monkeypatch):
    monkeypatch.setattr(World, "contract", Contract(endpoint=ENDPOINT, signing_key=KEY))


async def listed(cluster, kind):
    return json.loads(await cluster.client.request("GET", kind.path(cluster.namespace)))["items"]


async def resolved(cluster, body, name="_U_EP_OVERRIDE"):
    """The values that the containers in `body` get for a variable, all of which must come from Secrets."""
    assert "wbt_" not in json.dumps([body, await listed(cluster, TASKACTIONS)])
    data = {each["metadata"]["name"]: each.get("data") for each in await listed(cluster, SECRETS)}
    entries = [each for env in credentials.environments(body) for each in env if each["name"] == name]
    references = [each["valueFrom"]["secretKeyRef"] for each in entries]
    return {base64.b64decode(data[each["name"]][each["key"]]).decode() for each in references}


async def test_the_pods_of_a_run_share_a_secret_that_ends_with_the_run(cluster, monkeypatch):
    await cluster.create("a1", parent=await cluster.create())
    await cluster.create(run=RunId("local", "p", "d", "r2"))
    assert await resolved(cluster, [await cluster.pod(), await cluster.pod("r1-a1-0")]) == {OF_RUN}
    await cluster.pod("r2-a0-0")
    assert len(await listed(cluster, SECRETS)) == 2

    await cluster.ends("r2-a0-0", exit_code=1)
    await cluster.phase(ActionPhase.FAILED, RunId("local", "p", "d", "r2").action("a0"))
    monkeypatch.setattr(credentials, "SWEEP_SECONDS", 0)
    sweep = cluster.plugin.cluster.credentials.sweep
    await sweep(lambda: None, lambda name: False)
    assert len(await listed(cluster, SECRETS)) == 2, "an engine that has not started knows of no run"

    async def one_left():
        await sweep(cluster.controller.live_actions, lambda name: False)
        return len(await listed(cluster, SECRETS)) == 1

    await cluster.until(one_left, "the ended run's Secret is deleted")
    assert await resolved(cluster, await cluster.pod()) == {OF_RUN}


async def test_a_retry_creates_a_deleted_secret_again(cluster):
    await cluster.create(retries=1)
    await cluster.runs()
    await cluster.client.request("DELETE", SECRETS.path(cluster.namespace))
    await cluster.ends(exit_code=1)
    assert await resolved(cluster, await cluster.pod("r1-a0-1")) == {OF_RUN}


async def test_a_reusable_pod_has_a_secret_for_as_long_as_it_exists(shared, monkeypatch):  # noqa: F811
    await shared.begin("a")
    await shared.until_begun(1)
    (name,) = await shared.pods()
    monkeypatch.setattr(credentials, "SWEEP_SECONDS", 0)
    sweep = shared.plugin.cluster.credentials.sweep
    await sweep(list, lambda pod: pod == name)
    own = Workload("pod", RUN.org, RUN.project, RUN.domain, name).endpoint(ENDPOINT, KEY)
    assert await resolved(shared, await shared.pod(name)) == {own}
    await sweep(list, lambda pod: False)
    assert [each["metadata"]["name"] for each in await listed(shared, SECRETS)] == ["wingbeat-workers"]


@pytest.mark.usefixtures("operator_resources")
@pytest.mark.parametrize(("kind", "custom"), [row[:2] for row in KINDS], ids=[row[0].kind for row in KINDS])
async def test_a_job_only_names_the_secret(cluster, kind, custom):
    await cluster.create(task_type=kind.task_type, custom=custom)
    assert await resolved(cluster, await Operator(cluster, kind).job()) == {OF_RUN}


@pytest.mark.usefixtures("operator_resources")
async def test_a_shared_ray_cluster_gets_each_jobs_credential_from_its_submitter(cluster):
    await cluster.create(reuse=tasks_pb2.ReusePolicy(max_replicas=1), **RAY_TASK)
    job = await Operator(cluster, RAY).job()
    assert await resolved(cluster, await listed(cluster, CLUSTERS)) == set()
    assert await resolved(cluster, job) == {OF_RUN}
    assert yaml.safe_load(job["spec"]["runtimeEnvYAML"])["env_vars"]["_U_EP_OVERRIDE"] == "$(_U_EP_OVERRIDE)"


async def test_the_editors_password_is_in_the_secret(cluster):
    await cluster.create(variables={"_F_E_VS": "1"})
    (password,) = await resolved(cluster, pod := await cluster.pod(), "_WINGBEAT_EDITOR_PASSWORD")
    assert len(password) == 64 and password not in json.dumps(pod)


async def test_without_the_gateway_the_editor_listens_on_loopback_also_beside_flyte(cluster):
    cluster.plugin._editor_key = None
    await cluster.create(variables={"_F_E_VS": "true"})
    (container,) = (await cluster.pod())["spec"]["containers"]
    assert {"name": "_WINGBEAT_EDITOR_ADDRESS", "value": "127.0.0.1:6060"} in container["env"]
    assert container["args"][0] == "python" and "readinessProbe" not in container


@pytest.mark.usefixtures("operator_resources")
@pytest.mark.parametrize("how", [RAY_TASK, {"args": ["nice", "a0"]}], ids=["job", "wrapped"])
async def test_an_editor_that_cannot_be_protected_is_refused(cluster, how):
    await cluster.create(variables={"_F_E_VS": "1"}, **how)
    assert (await cluster.phase(ActionPhase.FAILED)).error.code == "DebugUnsupported"
