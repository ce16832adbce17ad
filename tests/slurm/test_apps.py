"""Apps whose replicas are jobs."""

import json
import re

import pytest
from tests.support.waiting import until

from .apps import Apps
from .cluster import PROGRAMS, USER_ID, VENV
from .conftest import SETTINGS, serving

QUEUES = SETTINGS["slurm_queues"] | {
    "one-node": "--nodelist=node1 --time=30",
    "spare": "-p scavenger -w node2",
    "anywhere": "-p scavenger",
}
NO_NAMESPACES = """#!/bin/bash
# The step cannot create user namespaces, as on a node whose administrator has disabled them.
options=(); while [[ $1 == -* ]]; do options+=("$1"); shift; done
forbid='echo 0 > /proc/sys/user/max_user_namespaces && exec "$@"'
exec /usr/bin/srun "${options[@]}" unshare --map-current-user --keep-caps sh -c "$forbid" sh "$@"
"""
ASTRAY = 'import flyte.app\nenv = flyte.app.AppEnvironment("astray", command="python -m http.server 9123")\n'


@pytest.fixture
def apps(ml_cluster):
    with serving(ml_cluster, slurm_queues=QUEUES) as server:
        yield Apps(server)


def seen(answers, key):
    return list(dict.fromkeys(answer[key] for answer in answers() if key in answer))


def as_another_user(cluster, host, path):
    cluster.write("/srv/caller.py", (PROGRAMS / "caller.py").read_text())
    command = f"OWNER={USER_ID} {VENV}/bin/python /srv/caller.py listeners {path}"
    return json.loads(cluster.shell(command, f"user2@{host}"))


def test_two_replicas_share_a_node_and_only_the_ingress_and_our_own_jobs_reach_them(apps, ml_cluster):
    apps.serve("pair", queue="one-node", replicas=(2, 2))
    assert [job["node"] for job in apps.jobs("pair", "R")] == ["node1", "node1"]
    with apps.steady("pair") as answers:
        until(lambda: len(seen(answers, "job")) == 2, 30, answers)
    found = apps.call("protocols", "pair")
    lines, times = zip(*found["events"], strict=True)
    assert lines == tuple(f"data: {number}" for number in range(4)) and times[-1] - times[0] > 0.5, found
    assert found["shouted"] == "ADA" and found["echoed"]
    assert apps.call("get", "pair", "/who", KEY="")["status"] == 401

    apps.serve("front", resources={"cpu": 1}, env={"WINGBEAT_MAX_CONCURRENCY": "2"})
    assert apps.get("front", "/call?name=pair") == ["pair", "front"]
    assert [apps.get("front", path)["name"] for path in ("/scheme", "/scheme?of=pair")] == ["https", "http"]
    assert apps.server.go("service", "from_both", "--name", "pair")["outputs"] == [["pair", "pair"]]

    for host in ("node1", "login"):
        for path in ("/who", "/_app/default/development/pair/who"):
            found = as_another_user(ml_cluster, host, path)
            assert len(found["ports"]) >= 4 and not [each for each in found["answers"] if '"job"' in each], found
            assert "This port belongs to another user.\n" in found["answers"]

    apps.server.wingbeat("apps", "stop", "pair")
    until(lambda: not apps.jobs("pair"), 60, ml_cluster.jobs, interval=0.5)
    assert apps.call("get", "pair", "/who")["status"] == 404
    apps.server.wingbeat("apps", "start", "pair")
    assert apps.get("pair")["node"] == "node1"


def test_a_time_limit_a_rollout_and_a_killed_server_lose_no_request(apps):
    apps.serve("short", queue="minute")
    with apps.steady("short") as answers:
        until(lambda: len(seen(answers, "job")) == 2, 120, answers, interval=1)
        until(lambda: len(apps.jobs("short")) == 1, 30, apps.server.log_tail, interval=0.5)
        apps.serve("short", queue="cpu", version=2)
        until(lambda: 2 in seen(answers, "version") and len(apps.jobs("short")) == 1, 60, answers, interval=0.5)
        jobs = apps.jobs("short")
        apps.server.kill()
        count = len(answers())
        until(lambda: len(answers()) > count + 10, 30, answers)
        apps.server.up()
        until(lambda: re.search(r"short +running", apps.status()), 60, apps.status, interval=1)
        assert apps.server.go("service", "from_both", "--name", "short")["outputs"] == [["short", "short"]]
    assert seen(answers, "failed") == [] and apps.jobs("short") == jobs
    assert "COMPLETED" in apps.server.cluster.shell(f"sacct -Xno State -j {seen(answers, 'job')[0]}")


def test_requests_wait_for_a_successor_that_needs_the_gpus_of_the_old_replica(apps):
    apps.serve("tight", queue="minute", resources={"cpu": 1, "memory": "400Mi", "gpu": "A100:2"})
    with apps.steady("tight") as answers:
        until(lambda: [job["reason"] for job in apps.jobs("tight", "PD")] == ["Resources"], 60, apps.status, interval=1)
        until(lambda: len(seen(answers, "job")) == 2, 120, apps.status, interval=1)
    assert seen(answers, "failed") == [] and seen(answers, "node") == ["node3"]
    apps.server.cluster.shell("scontrol update PartitionName=gpu State=DOWN", "root@head")
    try:
        apps.server.cluster.shell(f"scancel {seen(answers, 'job')[1]}")
        until(lambda: apps.jobs("tight", "PD"), 60, apps.status, interval=0.5)
        apps.server.stop()
        assert not apps.jobs("tight")
    finally:
        apps.server.cluster.shell("scontrol update PartitionName=gpu State=UP", "root@head")


def test_an_idle_app_gives_its_job_back_and_a_pending_one_says_why(apps, ml_cluster):
    apps.serve("idle", queue="cpu", replicas=(0, 1), idle=5, timeout=20)
    until(lambda: not apps.jobs("idle"), 120, apps.status, interval=1)
    ml_cluster.shell("scontrol update PartitionName=main State=DOWN", "root@head")
    try:
        refused = apps.call("get", "idle", "/who")
        assert refused["status"] == 503 and int(refused["headers"]["retry-after"]) > 0, refused
        (pending,) = apps.jobs("idle")
        why = f"Slurm job {pending['id']} is pending: PartitionDown"
        assert "ignored" not in apps.status()
        assert why in apps.status() and why in apps.server.wingbeat("apps", "logs", "idle").flat
        apps.server.kill()
        apps.server.up()
        until(lambda: why in apps.status(), 60, apps.status, interval=1)
    finally:
        ml_cluster.shell("scontrol update PartitionName=main State=UP", "root@head")
    started = f"in Slurm job {pending['id']} on node"
    until(lambda: started in apps.server.wingbeat("apps", "logs", "idle").flat, 120, apps.status, interval=0.5)
    assert apps.get("idle")["name"] == "idle"


def test_a_preempted_replica_drains_and_is_replaced(apps, ml_cluster):
    apps.serve("spare", queue="spare")
    with apps.steady("spare") as answers:
        ml_cluster.shell("sbatch -p main -w node2 --exclusive --wrap true", "user2@login")
        until(lambda: len(seen(answers, "job")) == 2, 180, apps.status, interval=1)
    assert seen(answers, "failed") == []


def test_a_failed_node_leaves_the_routing_before_slurm_notices(apps, ml_cluster):
    apps.serve("spread", resources={"cpu": 3, "memory": "400Mi"}, replicas=(2, 2), queue="anywhere")
    lost = apps.get("spread")["node"]
    with apps.steady("spread") as answers:
        until(lambda: len(seen(answers, "node")) == 2, 30, answers)
        ml_cluster.control("crash", lost)
        try:
            until(lambda: "does not answer" in apps.server.log(), 30, apps.server.log_tail)
            assert re.search(r"spread +running +1 ", apps.status())
            assert lost in [job["node"] for job in apps.jobs("spread", "R")]
            until(lambda: len(seen(answers, "node")) == 3, 180, apps.status, interval=1)
        finally:
            ml_cluster.control("boot", lost)
    assert sum("failed" in answer for answer in answers()) <= 3, "only the requests that the node had may fail"


def test_an_app_that_needs_authentication_is_private_without_a_queue_or_namespaces(ml_cluster):
    settings = {"slurm_default_queue": "", "slurm_setup": 'PATH="$HOME/restricted:$PATH"'}
    with serving(ml_cluster, **settings) as server:
        ml_cluster.shell(f"mkdir {server.project}/restricted")
        ml_cluster.write(f"{server.project}/restricted/srun", NO_NAMESPACES, 0o755)
        apps = Apps(server)
        assert "There is no queue 'gpus'" in apps.serve("typo", check=False, queue="gpus").flat
        apps.serve("local")
        apps.serve("closed", queue="cpu", replicas=(2, 2))
        assert apps.get("local", "/call?name=closed") == ["closed", "local"]
        assert apps.get("closed", "/call?name=local") == ["local", "closed"]
        assert "other users of this node can reach" not in server.wingbeat("apps", "logs", "closed").flat
        for host in ("login", apps.get("closed")["node"]):
            found = as_another_user(ml_cluster, host, "/who")
            assert len(found["ports"]) >= 3 and not [each for each in found["answers"] if '"job"' in each], found


def test_an_app_that_listens_on_another_port_shows_it(apps):
    apps.server.cluster.write(f"{apps.server.project}/astray.py", ASTRAY)
    apps.server.flyte("deploy", "astray.py", "env")
    until(lambda: "it listens on port 9123 but declares 8080" in apps.status(), 60, apps.status, interval=1)
