"""Backups of running servers, restored elsewhere and used through the real client."""

import contextlib
import sqlite3
import time

import httpx
import psutil
import pytest
from tests.backup.conftest import FIXTURE

from wingbeat.backup.tables import columns_of, connect
from wingbeat.database.migrate import load
from wingbeat.resources import ActionType, CacheStatus

pytestmark = [pytest.mark.client, pytest.mark.timeout(300)]
FIRST = ["a", {"page.txt": "a"}, "aa7001"]


def wait_for_processes(folder, count):
    deadline = time.monotonic() + 100
    while len(found := list(folder.glob("*.pid"))) < count:
        assert time.monotonic() < deadline
        time.sleep(0.05)
    return [psutil.Process(int(path.stem)) for path in found]


def columns_naming(database, text):
    with connect(str(database)) as tables:
        return {
            f"{table}.{column}"
            for table, columns in columns_of(load()).items()
            if table != "seen_owners"  # It is about the original's places.
            for column in columns
            if any(text in repr(row) for row in tables.session.query(f'SELECT "{column}" FROM {table}'))
        }


def page_of(server):
    return httpx.get(server.reader.ask("app", name="display")["endpoint"], timeout=100, follow_redirects=True).text


@pytest.mark.parametrize(
    "postgresql",
    [
        pytest.param("", marks=pytest.mark.slow),
        *(pytest.param(side, marks=pytest.mark.postgresql) for side in ("source", "target")),
    ],
)
def test_everything_works_at_another_path(site, tmp_path, request, postgresql):
    url = request.getfixturevalue("postgresql_url") if postgresql else ""
    source, target = (("--database", url) if postgresql == side else () for side in ("source", "target"))
    old, new, backup = site("old", *source), site("a-longer-näme"), tmp_path / "backup"
    old.up()
    old.fill()
    old.flyte("deploy", "display.py", "env")
    (tmp_path / "given").write_text("given")
    live = old.start("ledger", "wait", "--file", str(tmp_path / "given"), "--folder", str(tmp_path))
    (original,) = wait_for_processes(tmp_path, 1)
    assert page_of(old) == "a"

    old.wingbeat("backup", backup)
    new.wingbeat("restore", backup, *target)
    assert backup.stat().st_mode & 0o777 == 0o600
    assert (new.data / "wingbeat.db").exists() != bool(target)
    assert not columns_naming(url if target else new.data / "wingbeat.db", f"{old.data}/storage")

    # Both servers run, each with its own processes.
    new.up()
    wait_for_processes(tmp_path, 2)
    assert original.is_running() and page_of(old) == "a"
    old.stop()
    old.data.rename(tmp_path / "gone")
    (tmp_path / "go").touch()
    resumed = new.finish(live)
    assert (resumed["outputs"], resumed["root"]["attempts"]) == (["given"], 1)
    assert len(list(tmp_path.glob("*.pid"))) == 2

    assert new.reader.ask("opened", run="first") == FIRST
    assert "balancing" in new.logs("first")
    new.flyte("update", "app", "display", "--deactivate", "--wait")
    new.flyte("update", "app", "display", "--activate", "--wait")
    assert page_of(new) == "a"
    for text, status in (("a", CacheStatus.HIT), ("b", CacheStatus.POPULATED)):
        new.flyte("run", "--name", text, "deployed-task", "ledger.main", "--text", text)
        run = new.finish(text)
        assert run["outputs"][2] == f"{text * 2}7001"
        assert [action["cache"] for action in run["actions"].values() if action["parent"]] == [status] * 2
    deadline = time.monotonic() + 100
    while not (fired := new.reader.ask("runs", task_name="ledger.notice")):
        assert time.monotonic() < deadline
    assert new.finish(fired[0])["outputs"] == ["seen"]
    assert not old.data.exists()


@pytest.mark.slow
def test_traces_that_ended_after_the_snapshot_of_the_database_resume_at_another_path(site, tmp_path):
    old, new = site("old"), site("new")
    old.up()
    run = old.start("traced", "main", "--folder", str(tmp_path))
    wait_for_processes(tmp_path, 1)
    old.stop()
    with contextlib.closing(sqlite3.connect(old.data / "wingbeat.db")) as db, db:
        assert db.execute(f"DELETE FROM actions WHERE action_type = {ActionType.TRACE:d}").rowcount == 2
    old.wingbeat("backup", tmp_path / "backup")
    new.wingbeat("restore", tmp_path / "backup")
    old.data.rename(tmp_path / "gone")
    (tmp_path / "go").touch()
    new.up()
    assert new.finish(run)["outputs"] == ["7 text"]
    assert (tmp_path / "executions").read_text().split() == ["number", "page", "page"]


def test_a_backup_of_an_earlier_release_is_restored(site):
    server = site("data")
    server.wingbeat("restore", FIXTURE)
    server.up()
    assert server.reader.ask("opened", run="first") == FIRST
    assert server.go("ledger", "main", "--text", "a")["outputs"][2] == "aa7001"


@pytest.mark.postgresql
def test_a_user_logs_in_to_the_restored_server_with_the_same_files(site, tmp_path, postgresql_url):
    old, new = site("old", "--auth", "--isolation", "host"), site("new")
    old.up()
    old.wingbeat("users", "add", "reader", "--role", "viewer", "--folder", tmp_path / "user")
    old.wingbeat("backup", tmp_path / "backup")
    old.stop()
    assert "--auth" in new.wingbeat("restore", tmp_path / "backup", "--database", postgresql_url).out
    new.wingbeat("up", "--detach", "--auth", "--isolation", "host")
    flyte = ("flyte", "--config", tmp_path / "user/config.yaml", "get", "project")
    assert "default" in new.run(*flyte, SSL_CERT_FILE=str(tmp_path / "user/ca-bundle.pem")).out
    assert "users/add" in new.wingbeat("users", "audit").out
