"""`task#3` is the third call that its parent made, in whatever order the calls reach the server."""

import json
import re
import shlex
import sqlite3
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest
from tests.support.server import Server

from wingbeat.sdk.replay.contract import NUMBER_KEY

pytestmark = pytest.mark.client


@pytest.fixture(scope="module", params=["zygote", "spawn"])
def server(request, tmp_path_factory, starts_processes) -> Iterator[Server]:
    root = tmp_path_factory.mktemp("numbers")
    server = Server(root / "data", root / "home", "--mode", request.param)
    server.programs = Path(__file__).with_name("programs")
    server.env["WINGBEAT_DATA_DIR"] = str(server.data)
    try:
        server.up()
        yield server
    finally:
        server.stop()


forked = pytest.mark.parametrize("server", ["zygote"], indirect=True)


def run(server: Server, line: str) -> str:
    return server.run("wingbeat", "run", *shlex.split(line), check=False).text


def labels(text: str) -> list[tuple[int, int]]:
    """The `number` that each call was given, and that in its label. A call that is still alone has none."""
    found = re.findall(r"^count(?:#(\d+))? \| call (\d+)$", text, re.M)
    return sorted((int(given), int(shown or 1)) for shown, given in found)


def stored_specs(server: Server, *runs: str) -> list[bytes]:
    sql = (
        "SELECT DISTINCT data FROM actions JOIN blobs ON digest = spec_digest "
        f"WHERE display_name = 'count' AND run IN ({', '.join('?' * len(runs))})"
    )
    with closing(sqlite3.connect(f"file:{server.data / 'wingbeat.db'}?mode=ro", uri=True)) as db:
        return [data for (data,) in db.execute(sql, runs)]


@forked
def test_calls_of_a_gather_and_a_map_are_numbered_in_the_order_of_the_code_also_in_a_recovery(server):
    first = run(server, "--name first numbered.py gathered_then_mapped")
    assert labels(first) == [(n, n) for n in range(1, 7)], first
    assert re.search(r"^count#6: failed .*empty chunk", first, re.M), first
    (spec,) = stored_specs(server, "first")
    assert NUMBER_KEY.encode() not in spec

    again = run(server, "--name again --recover first numbered.py gathered_then_mapped")
    assert labels(again) == [(6, 6)] and re.search(r"^count#6: failed", again, re.M), again
    assert "3 of 3 done (3 reused)" in again
    assert len(stored_specs(server, "again")) == 1


@forked
@pytest.mark.parametrize("parent", ["retried", "suspended"])
def test_a_relaunched_parent_goes_on_counting_after_the_calls_that_it_repeats(server, parent):
    shown = run(server, f"--name {parent} numbered.py {parent}")
    assert labels(shown) == [(1, 1), (2, 2), (3, 3), (11, 4), (12, 5), (13, 6)], shown
    assert "resuming: code outside tasks" in server.logs(parent) + shown


@forked
def test_each_parent_in_a_reusable_worker_counts_its_own_calls(server):
    shown = run(server, "numbered.py twice_in_worker")
    assert labels(shown) == [(n, n) for n in (1, 1, 2, 2, 3, 3)], shown


@forked
def test_calls_of_a_deployed_task_are_numbered(server):
    server.flyte("deploy", "numbered.py", "env")
    shown = run(server, "numbered.py deployed")
    assert labels(shown) == [(1, 1), (2, 2), (3, 3)], shown


@forked
def test_without_the_hooks_each_call_still_gets_a_number_of_its_own(server):
    done = server.run("wingbeat", "run", "--json", "--env", "WINGBEAT_REPLAY=off", "numbered.py", "retried")
    assert json.loads(done.out)["phase"] == "succeeded"
    assert sorted(shown for _, shown in labels(done.err)) == [1, 2, 3, 4, 5, 6], done.err


@pytest.mark.parametrize("server", ["spawn"], indirect=True)
def test_a_spawned_parent_numbers_its_calls(server):
    shown = run(server, "numbered.py gathered_then_mapped")
    assert labels(shown) == [(n, n) for n in range(1, 7)], shown
