"""`wingbeat run` shows a failure and continues with edited code in the same way on every back end."""

import json
import shlex
from functools import partial
from pathlib import Path

import pytest

from .conftest import BACK_ENDS, SLOW

SOURCE = (Path(__file__).with_name("programs") / "edited.py").read_text()
REUSED = (Path(__file__).with_name("programs") / "reused.py").read_text()
PLACES = [pytest.param(name, marks=BACK_ENDS[name][2] or SLOW) for name in ("Host", "Pod", "Slurm job")]


def restart(server):
    if hasattr(server, "stopped"):
        with server.stopped():
            return
    server.stop(check=True)
    server.up()


def start_command(server):
    config = () if hasattr(server, "cluster") else ("--config", server.data / "flyte.yaml")
    return ["wingbeat", "run", "--json", *config]


def run_edited(server, folder, source, *command, **variables):
    on_slurm = hasattr(server, "cluster")
    ((server.home if on_slurm else folder) / "pipeline.py").write_text(source)
    done = server.run(*command, check=False, timeout=500, **variables, **({} if on_slurm else {"cwd": folder}))
    assert done.out, done.text
    return done, json.loads(done.out)


@pytest.mark.parametrize("back_end", PLACES, indirect=True)
def test_a_fixed_run_reuses_what_the_edit_cannot_affect_after_a_restart(back_end, tmp_path):
    server = back_end.server
    run, start = partial(run_edited, server, tmp_path), start_command(server)
    done, failed = run(SOURCE, *start, "pipeline.py", "main")
    assert done.code == 1 and "extract | extracting" in done.err, done.text
    assert [(each["task"], each["error"]) for each in failed["failures"]] == [("report", "KeyError: 'y'")]

    restart(server)
    fix = SOURCE.replace('frame["y"]', 'frame["x"]')
    done, fixed = run(fix, *start[:3], *shlex.split(failed["continue"])[2:])
    assert (done.code, fixed["outputs"]) == (0, {"o0": 3}), done.text
    assert f"Reused from {failed['run']}: extract\n" in done.err and "extracting" not in done.err

    done, wider = run(fix.replace("ROWS = 3", "ROWS = 5"), *start, "--recover", fixed["run"], "pipeline.py", "main")
    assert (done.code, wider["outputs"]) == (0, {"o0": 10}), done.text
    assert "Ran extract: `ROWS` changed" in done.err and "extract | extracting" in done.err


def test_the_cache_and_a_recovery_follow_the_rule_for_reuse(back_end, tmp_path):
    def run(source, task, *options):
        command = (*start_command(back_end.server), *options, "pipeline.py", task)
        mode = {"CONTRACT_REUSABLE": "1" * back_end.reusable}
        done, result = run_edited(back_end.server, tmp_path, source, *command, **mode)
        assert done.code == 0, done.text
        return result["run"], result["outputs"]["o0"]

    _, price = run(REUSED, "bill")
    assert run(REUSED, "bill")[1] == price
    assert run(REUSED.replace("return 3", "return 4"), "bill")[1].startswith("4 ")

    earlier, (total, audit) = run(REUSED, "branches")
    _, (new_total, new_audit) = run(REUSED.replace("old rows", "new rows"), "branches", "--recover", earlier)
    assert new_total != total and new_audit == audit


def test_the_cache_compares_a_file_that_was_stored_again_by_content(with_storage):
    mode = {"CONTRACT_REUSABLE": "1" * with_storage.reusable}
    ((first, equal, other),) = with_storage.server.go("reused", "stores_again", timeout=500, **mode)["outputs"]
    assert equal == first
    assert (first.split()[0], other.split()[0]) == ("same", "else")
