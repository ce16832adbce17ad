"""PyTorch and clustered tasks on several nodes of a real cluster."""

import json
import re

import pytest
from tests.support.waiting import until

from .apps import Apps
from .conftest import events, lines, serving, started

SECRET = "correct-horse-battery"


@pytest.fixture(scope="module")
def server(ml_cluster):
    with serving(ml_cluster, kill_grace=30) as server:  # After SIGTERM, a rank of `resumes` needs over 3 seconds.
        server.flyte("create", "secret", "token", f"--value={SECRET}")
        yield server


@pytest.fixture(scope="module")
def weights(server):
    found, hosts, _ = succeeded(server.go("training", "on_one_node", timeout=200))
    assert len(set(hosts)) == 1 and len(set(found)) == 49
    return found


def succeeded(done):
    assert done["phase"] == "SUCCEEDED", done["root"]
    return done["outputs"]


def test_two_jobs_on_the_same_two_nodes_give_the_weights_of_one_node_though_a_rank_fails(server, ml_cluster, weights):
    gate = ("--gate", f"{server.project}/both")
    plain, failing = (server.start("training", "on_two_nodes", *gate, *more) for more in ((), ("--fail_at", "15")))
    until(
        lambda: all(list(server.data.glob(f"logs/**/{run}/a0/1.log")) for run in (plain, failing)), 60, server.log_tail
    )
    assert [job["node"] for job in ml_cluster.jobs("R")] == ["node[1-2]"] * 2
    (server.home / "both").touch()
    assert succeeded(server.finish(plain, 200)) == [weights, ["node1", "node2"], 0]
    assert sorted(re.findall(r"rank (\d) has finished", server.logs(plain))) == ["0", "1"]
    done = server.finish(failing, 200)
    assert succeeded(done) == [weights, ["node1", "node2"], 15]
    error = done["root"]["each"][0]
    assert (error["code"], error["kind"], done["root"]["attempts"]) == ("ValueError", "USER", 2)
    assert error["message"].startswith("rank 1 on node2: the batch of step 15 is corrupt")


def test_training_goes_on_from_the_checkpoint_after_the_second_node_is_lost(server, ml_cluster, weights):
    run = server.start("training", "on_two_nodes", "--gate", f"{server.project}/lost")
    (node,) = until(lambda: lines(server, "lost.0") and lines(server, "lost.1"), 120, server.log_tail)
    ml_cluster.control("crash", node)
    ml_cluster.control("boot", node)
    (server.home / "lost").touch()
    done = server.finish(run, 200)
    history = f"{events(done)}\n{server.logs(run)}"
    assert succeeded(done) == [weights, ["node1", "node2"], 10] and done["root"]["attempts"] == 1, history
    assert "system failure 1: [NodeFailure]" in events(done)


def test_a_rank_that_takes_long_to_exit_does_not_fail_the_attempt(server):
    assert succeeded(server.go("training", "exits_slowly", timeout=200)) == ["trained"]


def test_the_error_is_that_of_the_rank_that_died_and_not_of_its_peer(server):
    done = server.go("clustered", "deaths", "--ways", "raise,late,segfault", timeout=200)
    raised, late, segfault = succeeded(done)[0]
    assert raised == late and raised.endswith("rank 1 on node2: *** has expired")
    assert segfault == "SIGSEGV: rank 1 on node2: the task crashed with SIGSEGV"
    assert {each["attempts"] for each in done["actions"].values()} == {1}


def test_the_error_is_that_of_the_rank_that_exceeded_its_memory(server):
    server.cluster.skip_without_memory_limits()
    done = server.go("clustered", "deaths", "--ways", "memory", timeout=200)
    (memory,) = succeeded(done)[0]
    assert memory.startswith("OOMKilled") and "node2: the task exceeded its memory limit of 600 MiB" in memory
    assert {each["attempts"] for each in done["actions"].values()} == {1} and "Connection" not in memory


def test_preemption_and_the_loss_of_the_first_node_use_no_retries(server, ml_cluster):
    run = server.start("clustered", "resumes", "--gate", f"{server.project}/resume")
    node, _ = started(server, "resume1"), started(server, "resume0")
    ml_cluster.shell(
        f"sbatch -p {'gpu' if node == 'node3' else 'main'} -w {node} --exclusive --wrap true", "user2@login"
    )
    _, first = started(server, "resume1", 2), started(server, "resume0", 2)
    assert lines(server, "resume0.signals") == lines(server, "resume1.signals") == ["TERM"]
    # Slurm can miss the loss of a job's first node if that is back before `SlurmdTimeout`.
    ml_cluster.control("crash", first)
    try:
        started(server, "resume0", 3)
    finally:
        ml_cluster.control("boot", first)
    (server.home / "resume").touch()
    done = server.finish(run)
    assert succeeded(done) == [["started", "terminated", "started", "started"]] and done["root"]["attempts"] == 1
    assert "interrupted: [Preempted]" in events(done) and "system failure 1: [NodeFailure]" in events(done)


def test_ranks_on_every_node_reach_an_app(server):
    Apps(server).serve("judge")
    done = server.go("clustered", "calls_app", "--name", "judge")
    server.wingbeat("apps", "stop", "judge")
    assert succeeded(done) == ["judge"]
    assert sorted(re.findall(r"(node\d) reached judge", server.logs(done["run"]))) == ["node1", "node2"]


def test_a_job_outlives_the_server_and_an_abort_reaches_every_node(server, ml_cluster):
    run = server.start("clustered", "resumes", "--gate", f"{server.project}/abort")
    nodes = [started(server, f"abort{rank}") for rank in (0, 1)]
    server.kill()
    server.up()
    until(lambda: "running in Slurm job" in server.why(run), 30, server.log_tail)
    server.flyte("abort", "run", run)
    until(lambda: not ml_cluster.jobs(), 60, ml_cluster.jobs, interval=0.5)
    assert lines(server, "abort0.signals") == lines(server, "abort1.signals") == ["TERM"]
    assert lines(server, "abort0.starts") == nodes[:1]


def test_every_rank_has_its_image_and_secrets_and_a_live_masked_log(server, ml_cluster):
    run = server.start("clustered", "describe", "--gate", f"{server.project}/describe", timeout=200)
    log = server.data / f"logs/local/default/development/{run}/a0/1.log"
    until(lambda: log.exists() and log.read_text().count("rank has *** and ***") == 4, 120, server.log_tail)
    (job,) = ml_cluster.jobs("R")
    allocation = ml_cluster.shell(f"scontrol show job {job['id']}")
    assert "NumNodes=2 NumCPUs=4" in allocation and "MinMemoryNode=900M" in allocation
    look = "squeue -o %all; squeue -s; ps axeww; grep -rs . /tmp /var/tmp /srv /dev/shm; true"
    seen = "".join(ml_cluster.shell(look, f"user2@{node}", check=False) for node in ("node1", "node2"))
    key = json.loads((server.data / "slurm/identity.json").read_text())["key"]
    assert seen.count("ranks.py") >= 2
    assert re.findall(rf"{SECRET}|{key}|PRIVATE KEY|wbt_[\w-]{{16,}}", seen + log.read_text()) == []
    (server.home / "describe").touch()
    done = server.finish(run)
    ranks = sorted(map(json.loads, succeeded(done)[0]), key=lambda each: each["ranks"])
    assert [each["ranks"] for each in ranks] == [[rank, rank % 2, rank // 2, 4, 2] for rank in range(4)]
    assert [(each["host"], each["SLURMD_NODENAME"]) for each in ranks] == [(f"node{n}",) * 2 for n in (1, 1, 2, 2)]
    assert {(each["FROM_IMAGE"], each["OMP_NUM_THREADS"], each["SLURM_JOB_ID"]) for each in ranks} == {
        ("yes", "1", job["id"])
    }
    assert f"running in Slurm job {job['id']} on node[1-2]" in events(done)
    assert "plain task" not in events(done) and "one machine" not in events(done)


def test_lightning_in_a_plain_task_uses_both_devices_as_on_one_machine(server):
    here, in_job = (succeeded(server.go("lit", task, timeout=200)) for task in ("on_one_machine", "in_a_job"))
    assert (here[0], in_job[0][:4]) == ("login", "node")
    _, sizes, (first, second) = here
    assert in_job[1:] == here[1:] and (sizes, sorted(first + second)) == ([2, 2], [*range(8)])
