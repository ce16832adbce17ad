"""A real Kueue on the API server, with a simulated node. Run these tests with `.ci/run kubernetes-slow`."""

import kueue_server
import operator_definitions
import pytest
from kubernetes_server import ApiServer, build
from kueue_server import API, CONTROL_PLANE

from wingbeat.resources.crd import definition


@pytest.fixture(scope="session")
def api_server(tmp_path_factory):
    """With the garbage collector, which deletes the Workload of a deleted job."""
    with ApiServer(tmp_path_factory.mktemp("kubernetes"), build(CONTROL_PLANE), controllers=True) as server:
        server.define(definition())
        yield server


@pytest.fixture(scope="session")
def kueue(api_server, tmp_path_factory):
    operator_definitions.define(api_server)
    with kueue_server.running(api_server, tmp_path_factory.mktemp("kueue")):
        create(api_server, "resourceflavors", "ResourceFlavor", "any")
        create(api_server, "workloadpriorityclasses", "WorkloadPriorityClass", "high", value=100)
        yield


def create(api, path, kind, name, **fields):
    api.request("POST", f"/apis/{API}/{path}", {"apiVersion": API, "kind": kind, "metadata": {"name": name}, **fields})


def cluster_queue(api, name, cpus):
    amounts = [{"name": "cpu", "nominalQuota": str(cpus)}, {"name": "memory", "nominalQuota": "64Gi"}]
    spec = {
        "namespaceSelector": {},
        "preemption": {"withinClusterQueue": "LowerPriority"},
        "resourceGroups": [{"coveredResources": ["cpu", "memory"], "flavors": [{"name": "any", "resources": amounts}]}],
    }
    create(api, "clusterqueues", "ClusterQueue", name, spec=spec)


@pytest.fixture
def quota(api_server, namespace, kueue):
    """Creates the LocalQueue `research` with so many CPUs."""

    def quota(cpus):
        cluster_queue(api_server, namespace, cpus)
        path = f"namespaces/{namespace}/localqueues"
        create(api_server, path, "LocalQueue", "research", spec={"clusterQueue": namespace})

    return quota
