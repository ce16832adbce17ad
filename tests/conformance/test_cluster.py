"""What only a cluster can do to a task. Runs with `CONFORMANCE_ON=kubernetes` alone; see cluster.py."""

import json
import re

import pytest
from cluster import NAMESPACE
from tests.isolation.observations import DIFFERENT, SAME, observe
from tests.support.server import Server

PODS = f"/api/v1/namespaces/{NAMESPACE}/pods"


@pytest.fixture
def waiting(server, started):
    """A run whose task waits for its end, and goes on when it is launched once more."""
    ((run, folder),) = started
    server.until(run, lambda _: list(folder.glob("pid-*")))
    return run


def ended(server, run):
    seen = server.finish(run)
    root = seen["root"]
    assert seen["outputs"] == ["launched again"], root
    assert root["attempts"] == 1, "what the cluster does costs no retry"
    return root


@pytest.mark.submits("failures", "waits_to_be_killed", "--folder", "{folder}", options=("--name", "evicted"))
def test_an_evicted_pod_is_replaced_and_costs_no_retry(server, waiting):
    (pod,) = server.pods(waiting)
    eviction = {"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": pod, "namespace": NAMESPACE}}
    server.api.request("POST", f"{PODS}/{pod}/eviction", eviction)
    ended(server, waiting)


@pytest.mark.submits("failures", "waits_to_be_killed", "--folder", "{folder}", options=("--name", "cut-off"))
def test_tasks_of_a_node_that_lost_its_power_start_again_when_it_is_back(server, waiting):
    server.node.stop()
    server.node.start()
    ended(server, waiting)


@pytest.mark.parametrize("task", ["burst", "evenly", "burst_in_a_worker"])
def test_a_log_that_the_kubelet_rotates_is_complete(server, task):
    rotated, run = {*server.node.folder.glob("log/pods/*/*/0.log.*")}, task.replace("_", "-")
    command = ("wingbeat", "run", "--config", server.data / "flyte.yaml", "--name", run)
    live = server.run(*command, "chatty.py", task, timeout=600).text
    assert {*server.node.folder.glob("log/pods/*/*/0.log.*")} - rotated
    for log in (server.logs(run), live):
        assert [int(each) for each in re.findall(r"line (\d{6}) x", log)] == list(range(12_000))
        assert "the end" in log and "missing" not in log


@pytest.mark.submits("hello", "main", "--n", "50", options=("--name", "fifty"))
def test_fifty_children_run_side_by_side(outcome):
    assert outcome.outputs == [sum(n * n for n in range(50))]
    assert len(outcome.named("square")) == 50


def test_aborting_a_run_ends_its_pods(server):
    run = server.start("cancelling", "sleeping_tree", "--n", "2")
    server.until(run, lambda _: len(server.pods(run)) > 2)
    server.flyte("abort", "run", run)
    assert server.finish(run)["phase"] == "ABORTED"
    server.until(run, lambda _: not server.pods(run))


def test_an_aborted_container_task_gets_no_time_for_outputs_that_nobody_wants(server):
    run = server.start("contained", "waiting")

    def ending(seconds):
        pods = json.loads(server.api.request("GET", f"{PODS}?labelSelector=run%3D{run}"))["items"]
        return [pod for pod in pods if pod["metadata"].get("deletionGracePeriodSeconds") == seconds]

    server.until(run, lambda seen: any((a["task"] or "").endswith("deaf") and a["phase"] == "RUNNING" for a in seen))
    server.flyte("abort", "run", run)
    server.until(run, lambda _: any("initContainers" in pod["spec"] for pod in ending(30)))


def test_tasks_observe_the_same_in_sandboxes_as_in_pods_but_for_the_documented_differences(server, tmp_path):
    local = Server(tmp_path / "data", tmp_path / "home", "--isolation", "sandbox", "--share", f"{tmp_path}:rw")
    local.up()
    try:
        in_sandboxes = observe(local, tmp_path / "sandboxes")
    finally:
        local.stop()
    in_pods = observe(server, tmp_path / "pods")
    assert {name: value for name, value in in_pods.items() if value == in_sandboxes[name]} == SAME
    assert {name: (in_sandboxes[name], in_pods[name]) for name in in_pods.keys() - SAME} == DIFFERENT


def test_a_memory_kill_of_a_child_is_shown_without_the_traceback_of_its_parent(server):
    done = server.run("wingbeat", "run", "greedy.py", "main", check=False, timeout=600)
    assert done.code == 1 and "OOMKilled" in done.text and "allocating" in done.text, done.text
    assert "Traceback" not in done.text, done.text
