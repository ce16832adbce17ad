"""Faults on the server's node while jobs depend on it: a killed build, purged images, a full disk and a restore."""

from concurrent.futures import ThreadPoolExecutor

import pytest
from tests.purge.rounds import Folder
from tests.support.waiting import until

from .conftest import events, lines, serving, started

BUILDERS = "pgrep -f -- '-m wingbeat[.]images' || true"
WAITING = "pgrep -f 'while ! test -e /var/tmp/[g]ate' || true"


@pytest.fixture
def server(cluster):
    with serving(cluster) as server:
        yield server


def test_a_killed_build_restarts_and_the_job_gets_the_whole_image(server, cluster):
    with ThreadPoolExecutor() as threads:
        run = threads.submit(server.start, "built", "main", GATE="/var/tmp/gate", timeout=400)
        try:
            until(lambda: cluster.shell(WAITING), 240, server.log_tail, interval=0.5)
            first = cluster.shell(BUILDERS).split()
            cluster.shell(f"kill -9 {' '.join(first)}")
            until(lambda: set(cluster.shell(BUILDERS).split()) - set(first), 120, server.log_tail, interval=0.5)
        finally:
            cluster.shell("touch /var/tmp/gate")
    assert server.finish(run.result())["outputs"] == [["begun", "done", "node"]]


def test_an_image_that_was_purged_from_the_shared_folder_is_rebuilt(server, cluster):
    first = server.go("imaged", "main", timeout=300)["outputs"]
    files = Folder(cluster.outside(server.shared) / "images", "envs/**/humanize/number.py")
    assert files.sizes()
    for name in files.sizes():
        files.damage(name, None)
    cluster.outwait_caches()
    server.stop()  # On a slow file system, the last check would count for several minutes.
    server.up()
    again = server.go("imaged", "main", timeout=300)
    assert again["outputs"] == first and first[0][0][0] == "1.0 million", server.why(again["run"])


def test_a_job_that_ends_while_the_data_folder_is_full_keeps_its_result(cluster):
    with serving(cluster, start=False) as server:
        disk = server.data_dir
        cluster.shell(f"mkdir {disk}; mount -t tmpfs -o size=64m,uid=user1,mode=700 tmpfs {disk}", "root@login")
        server.data = cluster.inside(disk)
        server.up()
        old = server.go("jobs", "double", "--number", "1")["run"]
        run = server.start("jobs", "waits", "--gate", f"{server.project}/gate")
        started(server, "gate")
        assert "No space left" in cluster.shell(f"cat /dev/zero >{disk}/ballast", check=False)
        assert "is full" in server.wingbeat("status", check=False).flat
        cluster.write(f"{server.project}/gate", "")
        until(lambda: not cluster.jobs(), 120, cluster.jobs, interval=0.5)
        assert "Freed" in server.wingbeat("prune", old, "--yes").text
        cluster.shell(f"rm {disk}/ballast")
        done = server.finish(run)
        assert (done["phase"], len(lines(server, "gate.starts"))) == ("SUCCEEDED", 1), done["root"]


def test_a_restored_server_starts_only_once_the_jobs_of_the_original_have_ended(server, cluster):
    run = server.start("jobs", "waits", "--gate", f"{server.project}/gate")
    old = started(server, "gate")
    server.wingbeat("backup", "backup.tar.gz")
    server.stop()
    cluster.shell(f"mv {server.data_dir} {server.data_dir}.old")
    server.wingbeat("restore", "backup.tar.gz")
    assert f"scancel {old}" in server.wingbeat("up", "--detach", check=False).flat
    cluster.shell(f"scancel {old}")
    until(lambda: not cluster.jobs(), 60, cluster.jobs, interval=0.5)
    server.up()
    assert started(server, "gate", 2) != old
    cluster.write(f"{server.project}/gate", "")
    done = server.finish(run)
    assert (done["phase"], done["root"]["attempts"]) == ("SUCCEEDED", 1), events(done)
