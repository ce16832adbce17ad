"""Whatever a task leaves behind, the server starts, and `usage`, `backup` and `prune` work."""

import json
from pathlib import Path

import httpx
import pytest
from tests.support.server import Server
from tests.support.waiting import until

pytestmark = [pytest.mark.client, pytest.mark.slow, pytest.mark.needs("sandboxes"), pytest.mark.timeout(400)]


@pytest.fixture
def server(top):
    server = Server(top / "data", top / "home", "--auth")
    server.programs = Path(__file__).with_name("programs")
    server.up()
    yield server
    server.stop()


def usage(server):
    (project,) = json.loads(server.wingbeat("usage", "-o", "json").stdout)
    return project


def assert_maintenance_works(server, top, run):
    server.stop()
    server.up()
    assert httpx.get(f"{server.url}/readyz").status_code == 200
    assert usage(server)["data_bytes"] > 0
    server.wingbeat("backup", "--force", top / "backup")
    server.run("wingbeat", "restore", top / "backup", "--data-dir", top / f"restored-{run}")
    server.wingbeat("prune", run, "--yes")
    assert usage(server)["data_bytes"] == 0
    assert not [*server.data.glob(f"storage/raw/*/*/{run}"), *server.data.glob("attempts/+removed-*")]


def test_an_output_without_search_permission(server, top):
    done = server.finish(run := server.start("untidy", "chmod_and_read"))
    assert (done["phase"], done["outputs"]) == ("SUCCEEDED", ["x\n"])
    assert_maintenance_works(server, top, run)


def test_a_task_cannot_lock_the_next_one_out_of_the_folders_of_their_project(server):
    assert server.go("untidy", "lock_out", "--storage", str(server.data / "storage"))["phase"] == "SUCCEEDED"
    assert not (server.data / "caches/default").stat().st_mode & 0o777
    (server.data / "storage/.incoming/projects/default").chmod(0)
    assert server.go("untidy", "write_everywhere")["phase"] == "SUCCEEDED"
    prune = ("prune", "--older-than", "0", "--yes")
    assert "'nosuch' not found" in server.wingbeat(*prune, "--project", "nosuch", check=False).text
    assert "nothing to remove" in server.wingbeat(*prune, "--domain", "staging").text
    assert "2 runs" in server.wingbeat(*prune, "--project", "default").text


def test_generated_trees_in_outputs_scratch_folders_and_caches(server, top):
    for seed, depth in enumerate([8, 40, 1500]):
        run = server.start("untidy", "everywhere", "--seed", str(seed), "--depth", str(depth))
        assert server.finish(run)["phase"] == "SUCCEEDED"
        assert_maintenance_works(server, top, run)
    (server.data / "caches/default/pip/wheel").write_bytes(bytes(2 << 20))
    assert usage(server)["cache_bytes"] > 2 << 20
    server.stop()
    server.up("--cache-disk", "1MiB")
    until(lambda: not [*server.data.glob("caches/*/*")], 60, server.log_tail)
    assert usage(server)["cache_bytes"] == 0
