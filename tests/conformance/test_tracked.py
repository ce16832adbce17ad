"""Runs that the SDK runs in its own process (`flyte run --tracked`) and tells the server of."""

import contextlib
import os
import re
from pathlib import Path
from urllib.error import HTTPError

import pytest
from tests.conformance.browsing import opener

TRACKED = ("run", "--tracked", "--tracked-strict", "--name")
"""Strict: the command fails when the server refuses anything."""
HELLO, FALL, FLAKY = (f"local-{name}-{os.getuid()}" for name in ("hello", "fall", "flaky"))


@pytest.fixture(autouse=True)
def shared_folders():
    """The SDK writes each run to a folder of its name below /tmp/flyte, which the first user would own."""
    for folder in map(Path, ("/tmp/flyte", "/tmp/flyte/metadata", "/tmp/flyte/raw_data")):
        with contextlib.suppress(FileExistsError):
            folder.mkdir()
            folder.chmod(0o1777)


def test_a_tracked_run_is_read_back_and_shown_at_the_link_that_the_cli_prints(server):
    result = server.flyte(*TRACKED, HELLO, "hello.py", "main", "--n", "3")
    details = server.details(HELLO)
    assert details["phase"] == "SUCCEEDED" and details["outputs"] == [5]
    children = [action for action in details["actions"].values() if action["parent"]]
    assert sorted(server.reader.ask("io", run=HELLO, action=c["id"])["outputs"] for c in children) == [
        [0],
        [1],
        [4],
    ]
    (link,) = re.findall(rf"http\S+/tracked-runs/{HELLO}", re.sub(r"[\s│]+", "", result.text).replace("http", " http"))
    with opener(server).open(link) as page:
        assert page.headers.get_content_type() == "text/html"
    with pytest.raises(HTTPError, match="404"):
        opener(server).open(f"{link}-never-ran")


def test_a_tracked_run_that_fails_keeps_its_error_and_its_report(server):
    server.flyte(*TRACKED, FALL, "reports.py", "then_fails", check=False)
    root = server.details(FALL)["root"]
    assert root["phase"] == "FAILED"
    assert (root["error"]["code"], root["error"]["message"]) == ("ValueError", "after the report")
    assert "before the fall" in server.reader.ask("report", run=FALL)


def test_a_tracked_task_that_is_tried_again_shows_each_attempt(server, tmp_path):
    server.flyte(*TRACKED, FLAKY, "failures.py", "exhausted", "--folder", str(tmp_path), check=False)
    root = server.details(FLAKY)["root"]
    assert root["phase"] == "FAILED"
    assert [attempt["phase"] for attempt in root["each"]] == ["FAILED"] * 3
