"""`flyte rerun --recover`: what succeeded in the failed run is not run again, on any level."""

import collections
import contextlib
import sqlite3
import threading
import time

import pytest
from tests.conformance.conftest import OBSERVE

REPEATED = "raises raises_for_value"
"""A recovery gives failed traces another chance, so the question after them is asked again."""


def ran(folder):
    """How often each task ran, by the stamps that it left."""
    return collections.Counter(path.name.partition(".")[0] for path in folder.glob("*.*.*"))


@pytest.mark.submits("recovered", "main", "--folder", "{folder}")
def test_a_recovered_run_runs_only_what_failed_and_is_recovered_itself(outcome, server):
    assert outcome.phase == "FAILED"
    once = {"main": 1, "fine-2": 1, "middle": 1, "draw": 1, "fine-3": 1, "fragile": 1}
    assert ran(outcome.folder) == once
    (outcome.folder / "mended").touch()

    server.flyte("rerun", outcome.run, "--recover", "--name", f"{outcome.run[:20]}-again")
    again = server.finish(f"{outcome.run[:20]}-again")
    assert again["outputs"] == [4 + 10 + 7]
    assert ran(outcome.folder) == {**once, "main": 2, "middle": 2, "fragile": 2}
    phases = {(a["name"].rpartition(".")[2], a["phase"]) for a in again["actions"].values()}
    assert phases == {
        ("main", "SUCCEEDED"), ("middle", "SUCCEEDED"), ("fragile", "SUCCEEDED"), ("fine", "RECOVERED"),
        ("draw", "RECOVERED"),
    }  # fmt: skip

    # A recovered run can be recovered: `middle` was run there, the first `fine` still comes from the first run. What
    # is named runs again, with its children looked for where they ran.
    (forced,) = [name for name, a in again["actions"].items() if a["name"].endswith("middle")]
    third = f"{outcome.run[:20]}-third"
    server.flyte("rerun", again["run"], "--recover", "--force-rerun-action", forced, "--name", third)
    assert server.finish(third)["outputs"] == [21]
    assert ran(outcome.folder) == {**once, "main": 3, "middle": 3, "fragile": 2}


@pytest.mark.submits("recovered", "main", "--folder", "{folder}", "--x", "5")
def test_a_recovery_with_changed_inputs_runs_what_they_change(outcome, server):
    (outcome.folder / "mended").touch()
    name = f"{outcome.run[:20]}-other"
    server.flyte("rerun", outcome.run, "--recover", "--x", "4", "--name", name)
    other = server.finish(name)
    # fine(5) was an inner child before and is one of `middle` now: another parent's, so it runs.
    assert other["outputs"] == [16 + 26 + 7]
    assert ran(outcome.folder)["fine-4"] == 1


@pytest.mark.submits("recovered", "main", "--folder", "{folder}", "--x", "8")
def test_one_action_of_a_run_is_run_again_alone_with_the_inputs_that_it_had(outcome, server):
    (outcome.folder / "mended").touch()
    (fragile,) = [name for name, a in outcome.actions.items() if a["name"].endswith("fragile")]
    name = f"{outcome.run[:20]}-one"
    server.flyte("rerun", outcome.run, "--action-name", fragile, "--name", name)
    assert server.finish(name)["outputs"] == [82]


def test_a_run_is_recovered_as_any_after_the_engine_has_let_go_of_it(start_server, tmp_path):
    server = start_server("--gc-ttl", "0", "--gc-interval", "0.1")
    first = server.go("recovered", "main", "--folder", str(tmp_path))
    assert first["phase"] == "FAILED"
    with contextlib.closing(sqlite3.connect(f"file:{server.data}/wingbeat.db?mode=ro", uri=True)) as database:
        end = time.monotonic() + 30
        while database.execute("SELECT COUNT(*) FROM taskactions").fetchone() != (0,):
            assert time.monotonic() < end, server.log_tail()
            threading.Event().wait(0.1)
    (tmp_path / "mended").touch()
    server.flyte("rerun", first["run"], "--recover", "--name", "again")
    assert server.finish("again")["outputs"] == [21]
    assert ran(tmp_path)["fine-3"] == 1


def test_traces_without_a_value_survive_a_restart_and_a_recovery(start_server, tmp_path):
    server = start_server()
    run = server.start("valueless", "asks", "--folder", str(tmp_path))
    (question,) = server.until(run, lambda actions: [a for a in actions if a["phase"] == "PAUSED"])
    server.stop()
    server.up()
    server.ask("signal", run=run, action=question["id"], value=False)
    assert server.finish(run)["root"]["error"]["message"].startswith("ran again: []")
    (tmp_path / "mended").touch()
    server.flyte("rerun", run, "--recover", "--name", "again")
    (question,) = server.until("again", lambda actions: [a for a in actions if a["phase"] == "PAUSED"])
    server.ask("signal", run="again", action=question["id"], value=False)
    (repeated,) = server.finish("again")["outputs"]
    if OBSERVE:  # A trace may have been what looked for the file.
        assert repeated.endswith(REPEATED) and "mended, which changed" in server.wingbeat("why", "again").text
    else:
        assert repeated == REPEATED
    assert "has no output URI" not in server.logs("again")
