"""Runs the examples of the one-machine guides against one server, and compares what they print.

A `python` block that starts with a file name is saved as that file. In a `console` block, the lines after each command
must appear in its output, in order. `...` stands for any text, and times and measurements may differ.
"""

import re
import shlex
import shutil
from collections.abc import Callable, Iterator

import pytest
from tests.conformance.connector_server import connector_server
from tests.docs.test_walkthroughs import ROOT, Reader
from tests.support.commands import run_command
from tests.support.waiting import until

GUIDES = {
    "tasks/caching.md": "## Cache keys",
    "tasks/containers.md": "## Inputs and outputs",
    "tasks/data.md": "## Pass a data frame",
    "tasks/debugging.md": "Open the debugger at the failing line",
    "tasks/local-runs.md": "In Python, use",
    "tasks/preloading.md": "## Find out",
    "tasks/projects.md": "## What a run gets",
    "tasks/resources.md": "## Running out of memory",
    "tasks/restarts.md": "## Continue after a mismatch",
    "tasks/results.md": "## Sort and filter",
    "tasks/retries.md": "## Retry with backoff",
    "tasks/reusable.md": "## Size the pool",
    "tasks/running.md": "## What you see",
    "tasks/runtime.md": "## Pass the server's",
    "tasks/scripts.md": "## A notebook",
    "tasks/secrets.md": "## Files",
    "tasks/timeouts.md": "The task has `--kill-grace`",
    "tasks/triggers.md": "## Pause a trigger",
    "tasks/values.md": "## Dataclasses and models",
    "apps/authentication.md": "## App keys",
    "apps/gpus.md": "## Find out",
    "apps/serving.md": "## Streamlit",
    "apps/networking.md": "That URL also works",
    "apps/rollouts.md": "This copies the earlier",
    "operations/queues.md": "## Named queues",
}
"""Each page, and the text at which its examples end. The other guides need a package index or another server."""
SERVER = "wingbeat up --detach --gpus 1 --containers sandbox --queues gpu=1"
VARYING = re.compile(r"\d{4}-\d\d-\d\d|\d\d:\d\d:[\d.]+|(?:took|for|CPU time|peak memory) [\d.]+ \w+")


def shows(expected: str, printed: str) -> bool:
    def plain(text: str) -> str:
        return " ".join(VARYING.sub("?", text).split())

    parts = (re.escape(plain(part)) for part in expected.split("..."))
    return bool(re.search(".*?".join(parts), plain(printed)))


@pytest.mark.parametrize(
    ("expected", "shown"),
    [("took 2.1 s\n...\n08:00:00.123 two", True), ("one two", False), ("two ... one", False), ("took 2 s, 3", False)],
)
def test_only_times_and_elisions_may_differ(expected: str, shown: bool) -> None:
    assert shows(expected, "one took 80 ms, 2\n  09:30:01.000  two\n") is shown


@pytest.fixture(scope="module")
def reader(tmp_path_factory: pytest.TempPathFactory, unused_tcp_port_factory: Callable[[], int]) -> Iterator[Reader]:
    reader = Reader(tmp_path_factory.mktemp("guides"), unused_tcp_port_factory(), unused_tcp_port_factory())
    try:
        for command in (SERVER, "cd examples", "wingbeat init"):
            reader.run(command)
        yield reader
    finally:
        run_command(["wingbeat", "stop"], env=reader.env, cwd=reader.home)


def check(reader: Reader, command: str, expected: str) -> None:
    if assignment := re.fullmatch(r"(\w+)=\$\((.+)\)", command):
        done = run_command(shlex.split(assignment[2]), env=reader.env, cwd=reader.cwd)
        reader.env[assignment[1]] = done.stdout.strip()
        return
    command = re.sub(r"\$(\w+)", lambda name: reader.env[name[1]], command)
    expected = expected.replace(":30081", f":{reader.apps_port}")
    # A status is recorded after its event: the end of a log that `--follow` waited for, or an app's first response.
    if command.startswith("wingbeat why") or command == "wingbeat apps":
        until(lambda: shows(expected, reader.run(command)), 30, f"`{command}` shows:\n{expected}", 1)
    else:
        printed = reader.run(command)
        assert shows(expected, printed), f"$ {command}\n{printed}"


def save_programs(reader: Reader, page: str, end: str) -> list[tuple[str, str]]:
    """Save the page's programs, and return its commands with their expected output."""
    text = (ROOT / "docs" / page).read_text()
    text = text[: text.index(end)]
    for source, name in re.findall(r"^```(?:python|toml)\n(# ([\w/]+\.(?:py|toml))\n.*?)^```", text, re.M | re.S):
        (reader.cwd / name).parent.mkdir(parents=True, exist_ok=True)
        (reader.cwd / name).write_text(source)
    sessions = "".join(re.findall(r"^```console\n(.*?)^```", text, re.M | re.S))
    steps = re.findall(r"^\$ (.+)\n((?:(?!\$ ).*\n)*)", sessions, re.M)
    assert any(expected for _, expected in steps)
    return steps


@pytest.mark.skipif(not (shutil.which("curl") and shutil.which("bwrap")), reason="NOT RUN: needs curl and bubblewrap")
@pytest.mark.client
@pytest.mark.slow
@pytest.mark.timeout(300)
@pytest.mark.parametrize("page", GUIDES)
def test_a_guides_example_prints_what_the_guide_shows(reader: Reader, page: str) -> None:
    for command, expected in save_programs(reader, page, GUIDES[page]):
        check(reader, command, expected)


@pytest.mark.client
@pytest.mark.slow
@pytest.mark.timeout(300)
def test_the_connector_example_prints_what_its_guide_shows(tmp_path, unused_tcp_port_factory):
    reader, port = Reader(tmp_path, unused_tcp_port_factory(), unused_tcp_port_factory()), unused_tcp_port_factory()
    steps = save_programs(reader, "tasks/connectors.md", "## On Kubernetes")
    with connector_server(port, "warehouse", tmp_path / "c0.log", reader.env, reader.cwd):
        try:
            reader.run(f"wingbeat up --detach --connectors http://127.0.0.1:{port}")
            reader.run("wingbeat init")
            for command, expected in steps:
                check(reader, command, expected)
        finally:
            run_command(["wingbeat", "stop"], env=reader.env, cwd=reader.home)


@pytest.mark.client
@pytest.mark.slow
@pytest.mark.timeout(300)
def test_the_ci_guides_job_and_fixture_start_their_own_servers(tmp_path, unused_tcp_port_factory):
    reader = Reader(tmp_path, unused_tcp_port_factory(), unused_tcp_port_factory())
    reader.run("cd examples")
    *job, tests = save_programs(reader, "tasks/ci.md", "| Fixture |")
    try:
        for step in job:
            check(reader, *step)
    finally:
        run_command(["wingbeat", "stop"], env=reader.env, cwd=reader.home)
    check(reader, *tests)
