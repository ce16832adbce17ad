"""A new server adopts what a crashed one left running."""

import os
import signal

import httpx
from tests.support.waiting import until


def test_tasks_workers_and_apps_outlive_a_crash_and_are_not_started_again(start_server, tmp_path):
    server = start_server()
    server.flyte("serve", "greeting.py", "greeter")
    run = server.start("adopted", "main", "--folder", str(tmp_path))
    until(lambda: len(list(tmp_path.glob("started.*"))) == 3, 120, server.log_tail)
    replicas = sorted((server.data / "attempts").glob("app.*"))
    server.close()
    os.kill(server.pid, signal.SIGKILL)
    server.up()
    (tmp_path / "go").touch()
    assert server.finish(run)["outputs"] == [["plain", "reused", "later"]]
    assert len(list(tmp_path.glob("started.*"))) == 3
    port = (server.data / "apps-internal-port").read_text().strip()
    assert httpx.get(f"http://127.0.0.1:{port}/_app/default/development/greeter/", timeout=60).status_code == 200
    assert sorted((server.data / "attempts").glob("app.*")) == replicas != []


def test_an_adopted_worker_serves_new_runs_only_if_this_server_would_start_the_same(start_server):
    def restarted_in(region):
        server.stop("--keep-tasks", check=True)
        server.up("--pass-env", "REGION", REGION=region)
        return server.finish(server.start("adopted", "region"))["outputs"][0].split()

    server = start_server()
    first, same, changed = (restarted_in(region) for region in ("eu", "eu", "us"))
    assert first == same and (first[0], changed[0]) == ("eu", "us")


def test_a_task_waits_for_another_run_through_an_outage_that_the_sdk_would_not_survive(start_server, tmp_path):
    server = start_server()
    run = server.start("adopted", "waits_for_run", "--folder", str(tmp_path))
    until(lambda: len(list(tmp_path.glob("started.*"))) == 2, 120, server.log_tail)
    server.close()
    os.kill(server.pid, signal.SIGKILL)
    logs = [path for path in (server.data / "logs").rglob("*") if run in str(path) and path.is_file()]
    until(lambda: any(b"the server is unavailable" in path.read_bytes() for path in logs), 60, lambda: str(logs))
    server.up()
    (tmp_path / "go").touch()
    done = server.finish(run)
    assert (done["outputs"], done["root"]["attempts"]) == (["other"], 1)
