"""A backfill through crashes, and administration on a full disk."""

import sqlite3

import pytest
from faults_support import until
from flyteidl2.task.run_pb2 import RunSpec
from test_disk_full import fill

pytestmark = [pytest.mark.faults, pytest.mark.slow, pytest.mark.timeout(600)]


def test_a_backfill_of_a_year_starts_one_run_per_day_through_three_crashes(server):
    def start_times():
        with sqlite3.connect(server.data / "wingbeat.db") as database:
            specs = database.execute("SELECT run_spec FROM actions").fetchall()
        return [RunSpec.FromString(spec).run_start_time.ToDatetime().date() for (spec,) in specs]

    server.up(crash_at="backfill.run-created")
    server.flyte("deploy", "pipelines.py", "env", cwd=server.programs.parents[1] / "conformance" / "programs")
    year = ("backfill", "daily", "--from", "2025-01-01", "--to", "2025-12-31", "--concurrency", "8")
    pid = server.pid
    server.wingbeat(*year, "--detach", check=False)
    server.wait_gone(pid)
    for count in (60, 150, 250):
        server.up()
        until(lambda count=count: len(start_times()) >= count, 200, "the backfill goes on")
        server.kill()
    server.up()
    assert "Finished: 365 succeeded" in server.wingbeat(*year, timeout=300).text
    assert len(start_times()) == len(set(start_times())) == 365


def test_on_a_full_disk_the_server_starts_reports_revokes_and_prunes(crowded, disk, folder):
    server, options = crowded, ("--auth", "--isolation", "host")
    server.up(*options)
    server.wingbeat("users", "add", "ann", cwd=server.home)
    server.flyte("run", "--name", "old", "flock.py", "leaf", "--i", "1", "--folder", str(folder), "--seconds", "0")
    assert server.summary("old")["phase"] == "SUCCEEDED"
    raw = server.data / "storage" / "raw" / "default" / "development" / "old"
    raw.mkdir(parents=True, exist_ok=True)
    (raw / "large").write_bytes(bytes(20 << 20))
    server.stop()

    fill(disk)
    server.up(*options)
    fill(disk)
    assert "the disk of the data folder is full" in server.wingbeat("status").flat
    until(lambda: "dependency is down" in server.log(), 30, "the log reports it")
    assert "20 MiB" in server.wingbeat("usage").text
    server.wingbeat("users", "revoke", "ann")
    assert "revoked" in server.wingbeat("users").text
    fill(disk)
    assert "Freed 20 MiB" in server.wingbeat("prune", "old", "--yes").text
    assert not raw.exists()
