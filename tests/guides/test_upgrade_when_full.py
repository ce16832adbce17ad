"""The guide's upgrade from the last release, and a drain, while tasks that wait for the server fill the cluster."""

import json
import shutil

import pytest
from tests.support.waiting import until

from wingbeat.plugins.common.quantities import parse_quantity

from . import last_release
from .shell import blocks
from .user import PATIENCE, User

pytestmark = [pytest.mark.helm, pytest.mark.timeout(1800)]


@pytest.fixture
def cluster(tmp_path_factory, shared_cluster):
    with shared_cluster.unused(tmp_path_factory.mktemp("home")) as cluster:
        cluster.shell.follow("install.md", "1. Build the image")
        yield cluster


@pytest.fixture
def user(cluster):
    return User(cluster)


def start(user, run, millicores=50):
    user.shell(f"CPU={millicores}m flyte run --name {run} programs/approval.py main")


def approve(user, run):
    user.shell(f"flyte signal condition {run} {user.paused(run)} true")
    assert user.result(run) == [1]


def free_millicores(cluster, node):
    pods = json.loads(cluster.shell(f"kubectl get pods -A --field-selector spec.nodeName={node.name} -o json"))["items"]
    containers = (each for pod in pods if pod["status"]["phase"] == "Running" for each in pod["spec"]["containers"])
    used = sum(parse_quantity(each["resources"].get("requests", {}).get("cpu", "0")) for each in containers)
    return round(1000 * (parse_quantity(cluster.get(f"node {node.name}")["status"]["allocatable"]["cpu"]) - used))


def serving(cluster, count):
    """The server's pods, once there are so many, and all are ready and have the new image."""

    def ready():
        pods = cluster.get("pods -l app=wingbeat")["items"]
        conditions = (each for pod in pods for each in pod["status"].get("conditions", ()) if each["type"] == "Ready")
        ending = any("deletionTimestamp" in pod["metadata"] for pod in pods)
        return not ending and [each["status"] for each in conditions] == ["True"] * count and pods

    pods = until(ready, PATIENCE, f"{count} replicas are ready", 1)
    assert {pod["spec"]["containers"][0]["image"] for pod in pods} == {cluster.shell.env["IMAGE"]}
    return pods


def drain_replica(cluster, pod):
    """Only of this pod, since Knative's have no other node."""
    name, node = pod["metadata"]["name"], pod["spec"]["nodeName"]
    cluster.shell(f"kubectl label pod -n wingbeat {name} drained=true")
    cluster.shell(f"kubectl drain {node} --pod-selector drained=true --delete-emptydir-data --timeout=3m")


def test_sqlite_on_full_nodes(cluster, user):
    shell, (first, second) = cluster.shell, cluster.nodes
    (disk := cluster.folder / "full-disk").mkdir()
    shutil.chown(disk, 65532)
    spec = {"capacity": {"storage": "10Gi"}, "accessModes": ["ReadWriteOnce"], "hostPath": {"path": str(disk)}}
    volume = {"apiVersion": "v1", "kind": "PersistentVolume", "metadata": {"name": "full"}, "spec": spec}
    shell("kubectl create -f -", input=json.dumps(volume))
    with cluster.scheduling_on(second):
        half = free_millicores(cluster, second) // 2
        last_release.install(cluster, user, without="databaseSecret: postgres\n")
        shell("kubectl delete secret postgres -n wingbeat")  # The chart would take an unused one for a task's.
        start(user, "running", half)
        user.paused("running")
    with cluster.scheduling_on(first):
        start(user, "filler", free_millicores(cluster, first))
        user.paused("filler")
    start(user, "pending", half)
    until(lambda: "Unschedulable" in json.dumps(user.pods("pending")), PATIENCE, "a task waits for a node", 1)

    shell.follow("install.md", "Upgrade")
    (server,) = serving(cluster, 1)
    drain_replica(cluster, server)
    (moved,) = serving(cluster, 1)
    assert moved["spec"]["nodeName"] != server["spec"]["nodeName"]

    shell(f"kubectl uncordon {server['spec']['nodeName']}")
    user.reconnect()
    shell("flyte abort run filler")
    approve(user, "running")
    approve(user, "pending")


def test_postgresql_under_a_full_quota(cluster, user):
    shell = cluster.shell
    last_release.install(cluster, user)
    shell("kubectl create quota team -n wingbeat --hard pods=3,requests.cpu=2")
    start(user, "running")
    user.paused("running")
    start(user, "waiting")
    until(lambda: "exceeded quota" in shell("wingbeat why waiting"), PATIENCE, "a task waits for the quota", 1)
    (task,) = user.pods("running")

    upgrade = blocks("install.md", "Upgrade")[0].partition("#")[0].strip()
    assert "lack ResourceQuota team. Set `projects.enabled`" in shell(f"! {upgrade} 2>&1")
    shell(f"{upgrade} --set projects.enabled=false")
    assert cluster.get("deployment wingbeat")["spec"]["strategy"]["rollingUpdate"]["maxUnavailable"] == 1
    drain_replica(cluster, serving(cluster, 2)[0])
    serving(cluster, 2)

    assert [each["metadata"]["uid"] for each in user.pods("running")] == [task["metadata"]["uid"]]
    assert not user.pods("waiting")
    user.reconnect()
    approve(user, "running")
    approve(user, "waiting")
