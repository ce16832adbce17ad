"""Backfills, run limits, quotas and usage, through the commands that the docs show."""

import json

import pytest
from tests.support.waiting import until

pytestmark = pytest.mark.slow


def test_a_backfill_reports_its_failures_and_repeats_only_those(start_server, tmp_path):
    server = start_server()
    server.flyte("deploy", "pipelines.py", "env", FOLDER=str(tmp_path))
    days = ("backfill", "daily", "--from", "2025-03-29", "--to", "2025-03-31")  # across a change of the clocks
    plan = server.wingbeat(*days, "--dry-run").text
    assert "2025-03-29 06:00:00+01:00" in plan and "2025-03-31 06:00:00+02:00" in plan
    assert "Would start 3 runs" in plan
    assert "No backfills" in server.wingbeat("backfill").text

    (tmp_path / "fail-30").touch()
    first = server.wingbeat(*days, "--concurrency", "2", check=False)
    assert first.code == 1 and "2 succeeded, 1 failed" in first.text
    assert "2025-03-30 06:00:00+02:00 failed" in first.text
    (tmp_path / "fail-30").unlink()
    assert "Finished: 1 succeeded, 2 skipped" in server.wingbeat(*days, "--skip-succeeded").text
    results = [server.finish(run) for run in set(server.triggered("pipelines.load"))]
    assert sorted(each["outputs"][0][:13] for each in results if each["phase"] == "SUCCEEDED") == [
        "2025-03-29T05",
        "2025-03-30T04",
        "2025-03-31T04",
    ]
    assert "pipelines.load/daily" in server.wingbeat("triggers").text
    assert "No tick" in server.wingbeat("triggers", "daily").text

    (project,) = json.loads(server.wingbeat("usage", "-o", "json").stdout)
    (task,) = project["tasks"]
    assert (project["runs"], task["task"], task["attempts"]) == (4, "pipelines.load", 4)
    assert task["cpu_seconds"] > 0 and task["peak_memory"] > 2**20 and project["upload_bytes"] > 0
    assert task["disk_bytes"] == project["data_bytes"] + project["log_bytes"] > 0
    assert "pipelines.load" in server.wingbeat("usage").text


def test_runs_of_a_queue_with_a_run_limit_do_not_interleave_even_across_a_restart(start_server, tmp_path):
    server = start_server("--run-limits", "nightly=1")
    gate, options = tmp_path / "gate", ("--queue", "nightly")
    first = server.start("pipelines", "parent", "--gate", str(gate), options=options)
    second = server.start("pipelines", "parent", "--gate", str(tmp_path), options=options)
    server.until(first, lambda actions: len(actions) == 2)
    server.stop("--keep-tasks")
    server.up()
    until(lambda: "reached its run limit (1)" in server.wingbeat("why", second).flat, 30, server.log_tail)
    assert len(server.actions(second)) == 1
    gate.touch()
    assert server.finish(second)["phase"] == server.finish(first)["phase"] == "SUCCEEDED"


def test_a_task_that_waits_for_another_run_gives_up_its_cpus_within_a_quota(start_server):
    server = start_server("--cpus", "4", "--quotas", "default=cpus:2 memory:1GiB")
    run = server.start("pipelines", "start_and_wait", "--n", "21", options=("--name", "with-hyphens-2"))
    assert server.finish(run, 60)["outputs"] == [42]
    (project,) = json.loads(server.wingbeat("usage", "-o", "json").stdout)
    assert {task["requested_memory"] for task in project["tasks"]} == {400 * 2**20}


def test_a_parent_lends_its_gpu_only_to_what_it_waits_for(start_server, tmp_path):
    server = start_server(CUDA_VISIBLE_DEVICES="0")
    parent = server.start("lending", "main", "--folder", str(tmp_path))
    until((tmp_path / "waiting").exists, 200, server.log_tail)
    unrelated = server.start("lending", "now")
    until(lambda: "waiting for 1 GPU" in server.wingbeat("why", unrelated).out, 60, server.log_tail)
    (tmp_path / "waiting").unlink()
    assert server.finish(parent)["outputs"] < server.finish(unrelated)["outputs"]
    assert server.go("lending", "nested")["phase"] == "SUCCEEDED"


def test_a_parent_lends_its_gpu_to_a_run_that_its_suspended_child_waits_for(start_server):
    server = start_server("--queues", "later=0", CUDA_VISIBLE_DEVICES="0")
    server.wingbeat("pause", "--queue", "later")
    awaited = server.start("lending", "now", options=("--queue", "later"))
    parent = server.start("lending", "through_a_suspended_child", "--run", awaited)
    until(lambda: "suspended: waiting for run" in server.wingbeat("why", parent).out, 100, server.log_tail)
    server.wingbeat("resume", "--queue", "later")
    assert server.finish(parent, 30)["phase"] == "SUCCEEDED"


@pytest.mark.parametrize("restart", [False, True])
def test_a_rate_spaces_the_tasks_that_were_admitted_while_their_worker_loaded(start_server, restart):
    server = start_server("--queue-rates", "api=1/s")
    run = server.start("rated", "main", "--count", "8")
    if restart:  # while the worker holds the others
        server.until(run, lambda actions: any(each["phase"] == "SUCCEEDED" for each in actions))
        server.stop("--keep-tasks")
        server.up()
    (delays,) = server.finish(run)["outputs"]
    # A slow host only makes a start later.
    assert len(delays) == 8 and all(delay >= number - 0.3 for number, delay in enumerate(delays)), delays
