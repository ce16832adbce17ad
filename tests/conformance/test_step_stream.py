"""Children and traces take the step stream, and end as they do through the SDK's controller."""

import os
import signal

import pytest
from tests.support.waiting import until

WITHOUT_STREAM = ("--env", "_F_MAX_QPS=1000")


@pytest.mark.parametrize(("options", "uses_controller"), [((), False), (WITHOUT_STREAM, True)])
def test_an_asynchronous_parent(server, options, uses_controller):
    total, error, used = server.go("streamed", "asynchronous", options=options)["outputs"]
    assert (total, used) == (300 * 301 // 2 + 1, uses_controller)
    assert "no such order" in error


def test_a_synchronous_parent(server):
    assert server.go("streamed", "synchronous")["outputs"] == [2 * sum(range(5)) + 4 + 1, False]


def test_a_parent_with_many_event_loops(server):
    assert server.go("streamed", "many_loops")["outputs"] == [sum(range(1, 13))]


@pytest.mark.slow
def test_a_parent_that_sends_faster_than_the_server_reads(server):
    assert server.go("streamed", "wide_specifications", timeout=300)["outputs"] == [sum(range(300)), False]


@pytest.mark.parametrize("killed", [False, True])
def test_a_restart_repeats_no_child_and_changes_no_random_number(start_server, tmp_path, killed):
    server = start_server()
    (plain := tmp_path / "plain").mkdir()
    (plain / "go").touch()
    expected = server.go("streamed", "seeded", "--folder", str(plain), options=WITHOUT_STREAM)["outputs"]

    run, stamps = server.start("streamed", "seeded", "--folder", str(tmp_path)), tmp_path / "stamps"
    until(lambda: stamps.exists() and len(stamps.read_text().split()) == 30, 90, "all children start")
    if killed:
        os.kill(server.pid, signal.SIGKILL)
    else:
        server.stop("--keep-tasks")
    server.up()
    (tmp_path / "go").touch()
    assert server.finish(run)["outputs"] == expected
    assert sorted(map(int, stamps.read_text().split())) == list(range(30))
    assert "Traceback" not in server.log()
