"""The server, the controller and the network fail."""

import contextlib
import re

import pytest
from tests.support.waiting import until

from .cluster import VENV
from .conftest import calls, events, lines, nodes_taken, says, serving, started


@pytest.fixture
def server(cluster):
    with serving(cluster) as server:
        yield server


@pytest.fixture(scope="module")
def stopped(cluster):
    with serving(cluster, start=False) as server:
        yield server


@contextlib.contextmanager
def controller_hangs(cluster):
    cluster.shell("kill -STOP $(cat /run/slurmctld.pid)", "root@head")
    try:
        yield
    finally:
        cluster.shell("kill -CONT $(cat /run/slurmctld.pid)", "root@head")


def ran_once(server, run, gate):
    done = server.finish(run)
    assert (done["phase"], done["root"]["attempts"]) == ("SUCCEEDED", 1), done["root"]
    assert len(lines(server, f"{gate}.starts")) == 1 and "system failure" not in events(done)
    log = server.logs(run)
    assert (log.count("before the gate"), log.count("after the gate")) == (1, 1), log
    until(lambda: not server.cluster.jobs(), 60, server.cluster.jobs, interval=0.5)
    return done


@pytest.mark.parametrize("point", ["slurm.after-sbatch", "slurm.before-result"])
def test_a_task_runs_once_when_the_server_is_killed(stopped, point):
    """test_simulation.py has the other crash points."""
    server = stopped
    (server.home / point).touch()
    server.up(WINGBEAT_CRASH_AT=point)
    try:
        run = server.start("jobs", "waits", "--gate", f"{server.project}/{point}")
        until(lambda: not server.is_up(), 60, server.log_tail, interval=0.3)
        server.up()
        ran_once(server, run, point)
    finally:
        server.stop()


def test_jobs_outlive_the_server_whether_they_run_end_or_wait_meanwhile(server, cluster):
    gates = ("ends", "runs")
    ends, runs = (server.start("jobs", "waits", "--gate", f"{server.project}/{gate}") for gate in gates)
    ended_job, _ = (started(server, gate) for gate in gates)
    cluster.shell("scontrol update PartitionName=main State=DOWN", "root@head")
    try:
        waits = server.start("jobs", "waits", "--gate", f"{server.project}/waits")
        (pending,) = until(lambda: cluster.jobs("PD"), 30, server.log_tail)
        server.close()
        assert "Slurm jobs keep running (3)" in server.wingbeat("stop").out
        (server.home / "ends").touch()
        until(lambda: ended_job not in [job["id"] for job in cluster.jobs()], 60, cluster.jobs, interval=0.5)
        server.up("--slurm-port", "7999")
        says(server, waits, f"Slurm job {pending['id']} is pending: PartitionDown")
    finally:
        cluster.shell("scontrol update PartitionName=main State=UP", "root@head")
    assert started(server, "waits") == pending["id"]
    for gate in ("runs", "waits"):
        (server.home / gate).touch()
    for run, gate in ((ends, "ends"), (runs, "runs"), (waits, "waits")):
        ran_once(server, run, gate)
    assert len(calls(server, "sbatch")) == 3


def test_a_pilot_job_survives_a_killed_server(server):
    run = server.start("jobs", "steady", "--seconds", "15")
    until(lambda: len(server.actions(run)) > 3, 60, server.log_tail, interval=0.5)
    server.kill()
    server.up()
    done = server.finish(run)
    assert done["phase"] == "SUCCEEDED" and len(set(done["outputs"][0])) == 1, done["root"]


def test_a_hanging_controller_costs_nothing_and_submits_nothing_twice(server, cluster):
    running = server.start("jobs", "waits", "--gate", f"{server.project}/running")
    started(server, "running")
    with nodes_taken(cluster, "--ntasks=2"):  # No node has all of its CPUs free.
        aborted = server.start("jobs", "parent", "--number", "1")
        says(server, aborted, "is pending")
        with controller_hangs(cluster):
            new = server.start("jobs", "waits", "--gate", f"{server.project}/new")
            assert "timed out" in says(server, new, "Slurm does not answer")
            server.flyte("abort", "run", aborted)
            (server.home / "running").touch()
            assert server.finish(running)["phase"] == "SUCCEEDED"
        until(lambda: not [job for job in cluster.jobs() if "parent" in job["name"]], 60, cluster.jobs, interval=0.5)
    (server.home / "new").touch()
    ran_once(server, new, "new")


def test_a_wrapper_of_sbatch_that_submits_twice_and_drops_parsable_runs_the_task_once(server, cluster):
    submit = '/usr/bin/sbatch "${@:2}" <<<"$script"'
    cluster.write(f"{server.project}/bin/sbatch", f"#!/bin/bash\nscript=$(cat)\n{submit} >&2\n{submit}\n", 0o755)
    run = server.start("jobs", "waits", "--gate", f"{server.project}/twice")
    job = started(server, "twice")
    until(lambda: [each["id"] for each in cluster.jobs()] == [job], 30, cluster.jobs, interval=0.5)
    (server.home / "twice").touch()
    ran_once(server, run, "twice")
    assert "does not answer" not in server.log()


def test_a_task_waits_for_the_end_of_maintenance(server, cluster):
    cluster.shell("scontrol update PartitionName=main State=DRAIN", "root@head")
    try:
        run = server.start("jobs", "waits", "--gate", f"{server.project}/drained")
        says(server, run, "Required partition not available")
    finally:
        cluster.shell("scontrol update PartitionName=main State=UP", "root@head")
    (server.home / "drained").touch()
    ran_once(server, run, "drained")


def test_a_job_is_cancelled_only_if_none_of_its_partitions_can_run_it(cluster):
    queues = {"cpu": "--partition=main,scavenger --time=30", "neither": "--partition=main,gpu --qos=normal --time=90"}
    cluster.shell("scontrol update PartitionName=scavenger MaxTime=10", "root@head")
    try:
        with serving(cluster, slurm_queues=queues, slurm_interruptible="") as server:
            with nodes_taken(cluster):
                run = server.start("jobs", "waits", "--gate", f"{server.project}/either")
                says(server, run, "is pending: Partition")
                hopeless = server.go("jobs", "double", "--number", "1", options=("--queue", "neither"))
                assert "can never start" in hopeless["root"]["error"]["message"]
                assert len(cluster.jobs("PD")) == 1
            (server.home / "either").touch()
            ran_once(server, run, "either")
    finally:
        cluster.shell("scontrol update PartitionName=scavenger MaxTime=60", "root@head")


@contextlib.contextmanager
def without_python(cluster, node):
    cluster.shell(f"mount -t tmpfs none {VENV}", f"root@{node}")
    try:
        yield
    finally:
        cluster.shell(f"umount --lazy {VENV}", f"root@{node}")


def test_a_relaunch_avoids_a_broken_node_unless_the_job_needs_it(cluster):
    queues = {"cpu": "--partition=main", "first": "--partition=main --exclude=node2"}
    with serving(cluster, slurm_queues=queues) as server:
        with without_python(cluster, "node1"):
            done = server.go("jobs", "double", "--number", "1")
        assert done["outputs"] == [2] and len(calls(server, "sbatch")) == 2
        assert re.search(r"on node1 ended as FAILED before it started.*on node2", events(done), re.DOTALL), events(done)
        done = server.go("jobs", "double", "--number", "2", options=("--queue", "first"))
        assert done["outputs"] == [4] and "system failure" not in events(done)


def test_slurm_lifts_the_exclusions_of_pending_jobs(cluster):
    job = cluster.shell("sbatch --parsable --hold --array=0-2 --exclude=node1,node2 -p scavenger --wrap true").strip()
    calls = f"c.exclude(['{job}_0', '{job}_1'], ''), c.exclude(['{job}_2'], 'node2')"
    code = (
        f"import asyncio; from wingbeat.slurm.commands import Commands; c = Commands(); [*map(asyncio.run, [{calls}])]"
    )
    try:
        cluster.shell(f'{VENV}/bin/python -c "{code}"')
        excluded = cluster.shell(f"squeue -h -r -j {job} -o %K=%x").split()
        assert sorted(excluded) == ["0=", "1=", "2=node2"]
    finally:
        cluster.shell(f"scancel {job}")


def test_waiting_parents_do_not_count_toward_the_cap_on_jobs(cluster):
    with serving(cluster, slurm_max_jobs=1) as server:
        with nodes_taken(cluster):
            run = server.start("jobs", "parent", "--number", "3")
            says(server, run, "is pending")
            other = server.start("jobs", "double", "--number", "1")
            says(server, other, "the limit of 1 jobs (slurm_max_jobs)")
            assert len(cluster.jobs("PD")) == 1
        assert (server.finish(run)["outputs"], server.finish(other)["outputs"]) == ([6], [2])


def test_an_address_that_nodes_cannot_reach_is_named_by_the_task_and_by_doctor(cluster):
    with serving(
        cluster, slurm_address="head", slurm_connect_timeout=1, max_system_failures=0, slurm_gpus={}
    ) as server:
        error = server.go("jobs", "double", "--number", "1")["root"]["error"]
        assert re.search(r"node\d cannot reach the server at head:\d+.*slurm_address", error["message"]), error
        report = server.wingbeat("doctor", check=False)
        assert report.code == 1 and re.search(r"FAIL +probe job +node\d cannot reach head:\d+", report.out), report


def test_the_first_line_of_an_error_has_the_failure_of_the_set_up_script(cluster):
    with serving(cluster, slurm_setup="load-nothing", max_system_failures=0) as server:
        error = server.go("jobs", "double", "--number", "1")["root"]["error"]
        assert re.search(r"before it started the task: .*load-nothing: command not found", error["message"]), error


@pytest.mark.parametrize(
    ("settings", "message"),
    [
        ({"slurm_queues": {"cpu": "--partition=nowhere"}}, "slurm_queues: cpu: Slurm refuses .*invalid partition"),
        ({"slurm_options": "--acount=lab"}, "unrecognized option '--acount=lab'"),
        ({"slurm_options": "--account=other"}, "Invalid account"),
        ({"slurm_queues": {"cpu": "--time=2:00:00"}}, "above the partition's limit of 01:00:00"),
    ],
)
def test_a_wrong_setting_is_refused_at_start_up(cluster, settings, message):
    with serving(cluster, start=False, **settings) as server:
        refused = server.wingbeat("up", check=False)
        assert refused.code == 2 and re.search(message, refused.flat) and "Traceback" not in refused.text, refused
