"""Artifacts: published by commands and tasks, found again, and given to runs."""

import json
import pathlib
import sys

import pytest

CLIENT = pathlib.Path(__file__).parent / "artifact_client.py"


def test_a_file_that_is_published_by_hand_is_found_by_its_partition(server, tmp_path):
    (tmp_path / "events.txt").write_text("a b c")
    where = ("--partition", "date=2026-08-01", "--partition", "region=us")
    server.flyte(
        "create", "artifact", "raw_events", "--from-file", str(tmp_path / "events.txt"), "--kind", "data", *where
    )
    assert "raw_events" in server.flyte("get", "artifact", "--search", "events").out
    found = server.flyte("get", "artifact", "raw_events", *where).flat
    assert "'flyte.io/kind': 'data'" in found
    other = server.flyte("get", "artifact", "raw_events", "--partition", "region=eu", check=False)
    assert "No version of artifact 'raw_events' exists" in other.flat


@pytest.mark.slow
def test_what_a_task_publishes_starts_the_run_that_waits_for_it(server):
    server.flyte("deploy", "--version", "v1", "published.py", "env")
    server.start("published", "write", "--text", "one two", "--language", "de")
    server.start("published", "write", "--text", "a b c")
    started = server.triggered("published.count")
    server.flyte("delete", "trigger", "on_words", "published.count")
    assert [server.finish(run)["outputs"] for run in started] == [["2026-08-01 3"]]


def test_artifacts_are_given_to_runs_and_read_by_whoever_has_waited_for_their_task(server):
    command = (sys.executable, str(CLIENT), str(server.data / "flyte.yaml"))
    seen = json.loads(server.run(*command, PYTHONPATH=".").out.splitlines()[-1])
    assert seen == {"declared": ["2026-08-02 2"], "given": ["2026-08-03 2"], "parts": ["a"], "rows": 3}
