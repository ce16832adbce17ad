"""Finished pods and jobs give back the quota that Kubernetes does not refund. The tests keep the quota's status."""

import json

import pytest

from wingbeat.kubernetes.client import MERGE
from wingbeat.plugins.operators import RAY
from wingbeat.resources import ActionPhase
from wingbeat.storage import StorageUnavailable

from .jobs import Operator
from .test_log_archive import cluster as cluster
from .test_log_archive import kind as kind
from .test_operators import RAY_TASK
from .world import RUN

pytestmark = pytest.mark.kubernetes


async def limit(cluster, hard, used):
    path = f"/api/v1/namespaces/{cluster.namespace}/resourcequotas"
    await cluster.client.request("POST", path, body={"metadata": {"name": "q"}, "spec": {"hard": hard}})
    await cluster.client.request(
        "PATCH", f"{path}/q/status", body={"status": {"hard": hard, "used": used}}, content_type=MERGE
    )


async def succeeds(cluster, action, **how):
    name = f"r1-{action}-0"
    await cluster.create(action, **how)
    await cluster.prints(name, f"I am {action}", last=True)
    await cluster.writes_outputs(name)
    await cluster.ends(name)
    await cluster.phase(ActionPhase.SUCCEEDED, RUN.action(action))


async def only(cluster, *names):
    async def check():
        return await cluster.pods() == list(names)

    await cluster.until(check, f"the pods are {names}")


async def may_not_list_quotas(cluster):
    """As with the Role of an earlier release."""
    path = f"/apis/rbac.authorization.k8s.io/v1/namespaces/{cluster.namespace}/roles/wingbeat"
    role = json.loads(await cluster.client.request("GET", path))
    role["rules"] = [rule for rule in role["rules"] if "resourcequotas" not in rule["resources"]]
    await cluster.client.request("PUT", path, body=role)


async def test_a_finished_child_holds_no_quota_while_its_parent_runs_and_its_log_stays(cluster):
    await limit(cluster, {"count/pods": "3"}, {"count/pods": "0"})
    parent = await cluster.create()
    await cluster.runs()
    await succeeds(cluster, "c", parent=parent)
    await only(cluster, "r1-a0-0")
    assert await cluster.log(RUN.action("c")) == ["I am c"]


async def test_the_next_leader_deletes_what_an_earlier_one_has_archived(cluster):
    await succeeds(cluster, "a0")
    await cluster.archived("I am a0")
    await cluster.stop()
    await limit(cluster, {"count/pods": "3"}, {"count/pods": "1"})
    cluster.new_engine()
    await cluster.start()
    await only(cluster)


async def test_a_finished_pod_stays_where_no_quota_counts_it(cluster):
    await limit(cluster, {"pods": "9", "requests.storage": "1Gi"}, {"pods": "0", "requests.storage": "0"})
    await succeeds(cluster, "a0")
    await cluster.archived("I am a0")
    await cluster.leftovers.reconcile()
    assert await cluster.pods() == ["r1-a0-0"]


async def test_the_only_copy_of_a_log_goes_when_the_quota_has_refused_a_pod(cluster, monkeypatch):
    put = cluster.storage.put

    async def down(uri, data):
        if "/logs/" in uri:
            raise StorageUnavailable("down")
        await put(uri, data)

    monkeypatch.setattr(cluster.storage, "put", down)
    await limit(cluster, {"count/pods": "1"}, {"count/pods": "0"})
    await succeeds(cluster, "a0")
    await cluster.leftovers.reconcile()
    assert await cluster.pods() == ["r1-a0-0"]
    await cluster.create("b")
    await only(cluster)


async def test_a_refusal_is_enough_where_quotas_cannot_be_listed(cluster):
    await may_not_list_quotas(cluster)
    await succeeds(cluster, "a0")
    await limit(cluster, {"count/pods": "1"}, {"count/pods": "1"})
    await cluster.create("b")
    await only(cluster)


async def test_a_finished_job_holds_no_quota(operator_resources, cluster):
    await limit(cluster, {"count/rayjobs.ray.io": "2"}, {"count/rayjobs.ray.io": "0"})
    kuberay = Operator(cluster, RAY)
    await cluster.create(**RAY_TASK)
    await kuberay.job()
    await kuberay.says(jobDeploymentStatus="Failed")
    await cluster.phase(ActionPhase.FAILED)

    async def deleted():
        return not json.loads(await cluster.client.request("GET", RAY.resource.path(cluster.namespace)))["items"]

    await cluster.until(deleted, "the job is deleted")
