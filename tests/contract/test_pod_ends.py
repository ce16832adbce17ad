"""The matrix for real, on pods and reusable pods of a node. Each test ends all behaviours at once."""

import contextlib
import json
import os
from urllib.error import HTTPError

import pytest
from tests.support.waiting import until

from .matrix import SUCCESS, SYSTEM_FAILURE, result_of_action
from .pod_ways import DELETED, WAYS, record
from .test_ends import FINISHED, on
from .test_ends import chosen as chosen

pytestmark = [pytest.mark.node, pytest.mark.timeout(900)]
SYSTEM = "/api/v1/namespaces/kube-system"
GRACE = 20
SCRATCH = {"name": "scratch", "emptyDir": {"sizeLimit": "1Mi"}}


class Pods:
    def __init__(self, server):
        self.api, self.node, self._server = server.api, server.node, server
        self.namespace = f"/api/v1/namespaces/{server.namespace}"

    def get(self, path):
        return json.loads(self.api.request("GET", path))

    def list(self, labels):
        return self.get(f"{self.namespace}/pods?labelSelector={labels.replace('=', '%3D')}")["items"]

    def change(self, path, edit):
        def written():
            edit(found := self.get(path))
            with contextlib.suppress(OSError):  # a conflict
                return self.api.request("PUT", path, found)

        until(written, 30, lambda: path)

    def ready(self, labels, count):
        """By name, once so many have logged that they are ready to be ended."""

        def has_logged(pod):
            with contextlib.suppress(OSError):
                container = pod["spec"]["containers"][0]["name"]
                path = f"{self.namespace}/pods/{pod['metadata']['name']}/log?container={container}"
                return b"ready to end" in self.api.request("GET", path)

        def found():
            # A pod's status can lag behind its log.
            running = (pod for pod in self.list(labels) if pod["status"]["phase"] == "Running")
            pods = {pod["metadata"]["name"]: pod for pod in running if has_logged(pod)}
            return len(pods) == count and pods

        return until(found, 400, lambda: [pod["status"] for pod in self.list(labels)], interval=1)

    def wait_until_finished(self, names):
        """They may also be gone, if a server has released them."""

        def running():
            pods = (pod for pod in self.list("flyte.org/managed") if pod["metadata"]["name"] in names)
            return [pod["metadata"]["name"] for pod in pods if not is_final(pod)]

        until(lambda: not running(), 400, running, interval=0.5)

    @contextlib.contextmanager
    def end(self, way, pods):
        for pod in pods:
            name, uid = pod["metadata"]["name"], pod["metadata"]["uid"]
            path = f"{self.namespace}/pods/{name}"
            if way == "eviction":
                self.api.request("POST", f"{path}/eviction", {"metadata": {"name": name}})
            elif way == "deletion":
                self.api.request("DELETE", path)
            elif way == "deadline":
                self.change(path, lambda pod: pod["spec"].update(activeDeadlineSeconds=1))
            elif way == "disk limit":
                file = f"/var/lib/kubelet/pods/{uid}/volumes/kubernetes.io~empty-dir/scratch/large"
                self.node.command("dd", "if=/dev/zero", f"of={file}", "bs=1M", "count=3")
        with contextlib.ExitStack() as stack:
            if way == "power loss":
                self._server.restart_node()
            elif way == "preemption by the kubelet":
                self.api.request("POST", f"{SYSTEM}/pods", self._critical_pod(pods[0]["spec"]))
                stack.callback(self.api.request, "DELETE", f"{SYSTEM}/pods/critical?gracePeriodSeconds=0")
            yield

    def _critical_pod(self, like):
        memory = self.get(f"/api/v1/nodes/{like['nodeName']}")["status"]["allocatable"]["memory"]
        container = {"name": "x", "image": like["containers"][0]["image"], "imagePullPolicy": "Never"}
        container |= {"command": ["true"], "resources": {"requests": {"memory": memory}}}
        spec = {"nodeName": like["nodeName"], "priorityClassName": "system-node-critical", "restartPolicy": "Never"}
        return {"metadata": {"name": "critical"}, "spec": spec | {"containers": [container]}}


def is_final(pod):
    confirmed = pod["metadata"].get("deletionGracePeriodSeconds", 0) == 0
    return pod["status"]["phase"] in ("Succeeded", "Failed") and confirmed


@pytest.fixture
def pods(chosen):
    """New pods get a short grace period, and a volume that a test can overfill."""
    pods = Pods(chosen.server)
    path = f"{pods.namespace}/podtemplates/tests"
    before = pods.get(path)["template"]
    for pod in pods.list("wingbeat.dev/reusable"):  # One request for all of them can time out.
        with contextlib.suppress(HTTPError):  # It may have ended meanwhile.
            pods.api.request("DELETE", f"{pods.namespace}/pods/{pod['metadata']['name']}?gracePeriodSeconds=1")
    until(lambda: not pods.list("wingbeat.dev/reusable"), 120, lambda: "idle workers of other tests are still there")

    def edit(found):
        spec = found["template"]["spec"]
        spec["terminationGracePeriodSeconds"] = GRACE
        spec["volumes"].append(SCRATCH)
        spec["containers"][0]["volumeMounts"].append({"name": "scratch", "mountPath": "/scratch"})

    pods.change(path, edit)
    yield pods
    pods.change(path, lambda found: found.update(template=before))


def behaviour_of(action):
    return action["group"].replace("-", " ")


@pytest.mark.parametrize("way", WAYS)
@on("Pod", "Reusable pod")
def test_the_cluster_ends_the_pod(chosen, pods, way):
    """Each way meets a server that is down on one back end, and one that is up on the other."""
    server, down = chosen.server, not chosen.reusable
    expected = WAYS[way].results(reused=chosen.reusable)
    if chosen.reusable:
        expected.pop(FINISHED, None)  # A worker's action has no exit of its own to wait in.
    run = server.start("ends", "main", "--behaviours", ",".join(expected), CONTRACT_REUSABLE="1" * chosen.reusable)
    found = pods.ready("wingbeat.dev/environment=victims" if chosen.reusable else f"run={run}", len(expected))
    actions = server.details(run)["actions"]
    with server.stopped() if down else contextlib.nullcontext(), pods.end(way, list(found.values())):
        pods.wait_until_finished(found)
        if down and os.environ.get("RECORD_PODS"):
            ended = [pods.get(f"{pods.namespace}/pods/{name}") for name in found]
            record(way, {behaviour_of(actions[pod["metadata"]["labels"]["action"]]): pod for pod in ended})
    children = [each for each in server.finish(run, 400)["actions"].values() if each["parent"]]
    assert {behaviour_of(each): result_of_action(each) for each in children} == expected, children

    def terminating():
        return [pod["metadata"] for pod in pods.list("flyte.org/managed") if "deletionTimestamp" in pod["metadata"]]

    until(lambda: not terminating(), 60, terminating, interval=0.5)


@pytest.mark.parametrize("completed", [True, False], ids=["after it has completed", "while it runs"])
def test_in_one_namespace_a_container_tasks_pod_is_deleted_while_the_server_is_down(
    one_namespace, starts_processes, completed
):
    """Its command exits with 0 either way. In a project's namespace, its uploader would wait for the server."""
    server, pods = one_namespace, Pods(one_namespace)
    run = server.start("ends", "container", "--name", "shuts_down")
    (child,) = server.until(run, lambda seen: [each["id"] for each in seen if each["id"] != "a0"], 200)
    ((name, pod),) = pods.ready(f"run={run},action={child}", 1).items()
    with server.stopped():
        if completed:
            container = pod["status"]["containerStatuses"][0]["containerID"].rpartition("/")[2]
            pods.node.command("ctr", "--namespace=k8s.io", "tasks", "kill", "--signal=SIGTERM", container)
            pods.wait_until_finished([name])
        pods.api.request("DELETE", f"{pods.namespace}/pods/{name}")
        pods.wait_until_finished([name])
        if os.environ.get("RECORD_PODS"):
            way = f"deletion of a container task {'after' if completed else 'before'} its end"
            record(way, {"returns early": pods.get(f"{pods.namespace}/pods/{name}")})
    if completed:
        assert result_of_action(server.finish(run, 200)["actions"][child]) == SUCCESS
        return

    def events():
        return "\n".join(server.details(run)["actions"][child]["each"][0]["reasons"])

    until(lambda: f"{SYSTEM_FAILURE} 1: [{DELETED}]" in events(), 60, events, interval=0.3)
    server.flyte("abort", "run", run)
    assert server.finish(run)["phase"] == "ABORTED"
