"""Tasks of Flyte's plugins under the real Dask operator and the real KubeRay, each with two worker pods."""

import pytest

from .conftest import PATIENCE, PODS

pytestmark = [pytest.mark.slow, pytest.mark.timeout(900)]
both = pytest.mark.parametrize("program", ["dask", "ray"], indirect=True)
WORKERS = {"worker", "ray-worker"}


def workers(site, run):
    return sorted(
        pod["metadata"]["name"] for pod in site.pods_of(run) if pod["spec"]["containers"][0]["name"] in WORKERS
    )


def raw_logs(site, run):
    """As the `view` role can read them."""
    running = (pod["metadata"]["name"] for pod in site.pods_of(run) if pod["status"]["phase"] == "Running")
    return "".join(site.api.request("GET", f"{PODS}/{name}/log").decode() for name in running)


def waiting(site, program, folder):
    run = site.submit(program, "waits", "--folder", str(folder))
    site.until(run, lambda seen: (folder / "started").exists() and seen[0]["phase"] == "RUNNING", PATIENCE)
    return run


@both
def test_two_worker_pods_compute_the_value_and_the_log_outlives_them(site, program):
    run = site.submit(program, "squares")
    pods = site.wait(run, lambda: len(found := workers(site, run)) == 2 and found)
    seen = site.finish(run, PATIENCE)
    assert seen["outputs"] == [285, pods], seen["root"]
    assert "dashboard (in-cluster)" in "\n".join(seen["root"]["each"][0]["reasons"])
    site.wait(run, lambda: not site.pods(run))
    assert "the squares sum to 285" in site.flyte("get", "logs", run).text


@both
def test_an_abort_removes_every_pod_and_keeps_the_log(site, program, tmp_path):
    run = waiting(site, program, tmp_path)
    assert len(workers(site, run)) == 2
    site.wait(run, lambda: "the key is " in raw_logs(site, run))
    assert "the key is ***" in raw_logs(site, run)
    site.flyte("abort", "run", run)
    assert site.finish(run)["phase"] == "ABORTED"
    site.wait(run, lambda: not site.pods_of(run))
    assert "waiting with two workers" in site.flyte("get", "logs", run).text


@both
def test_an_exception_on_a_worker_is_the_error_of_the_task(site, program):
    run = site.submit(program, "raises")
    seen = site.finish(run, PATIENCE)
    assert seen["phase"] == "FAILED"
    assert "invalid literal for int() with base 10: 'seven'" in seen["root"]["error"]["message"]
    site.wait(run, lambda: not site.pods(run))


@both
def test_a_task_that_exits_fails_with_its_exit_code(site, program):
    seen = site.finish(site.submit(program, "exits"), PATIENCE)
    assert seen["phase"] == "FAILED"
    assert "code 3" in seen["root"]["error"]["message"]


@pytest.mark.parametrize("program", ["ray"], indirect=True)
def test_a_ray_head_that_cannot_start_fails_the_task_with_its_output(site, program):
    run = site.submit(program, "bad_head")
    seen = site.finish(run, PATIENCE)
    assert seen["phase"] == "FAILED"
    assert "ray-head failed" in seen["root"]["error"]["message"]
    assert "--no-such-option" in seen["root"]["error"]["message"]
    site.wait(run, lambda: not site.pods(run))


@both
def test_losing_the_pod_that_runs_the_function_costs_no_retry(site, program, tmp_path):
    run = waiting(site, program, tmp_path)
    (name,) = (
        pod["metadata"]["name"]
        for pod in site.pods_of(run)
        if pod["spec"]["containers"][0]["name"] in ("job-runner", "ray-head")
    )
    site.api.request(
        "POST", f"{PODS}/{name}/eviction", {"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": name}}
    )
    seen = site.finish(run, PATIENCE)
    assert seen["outputs"] == ["launched again"], seen["root"]
    assert seen["root"]["attempts"] == 1
