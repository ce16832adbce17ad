"""`wingbeat run` shows a failure and continues with edited code in the same way on every back end."""

import json
import shlex
from pathlib import Path

import pytest

from .conftest import BACK_ENDS, SLOW

SOURCE = (Path(__file__).with_name("programs") / "edited.py").read_text()
PLACES = [pytest.param(name, marks=BACK_ENDS[name][2] or SLOW) for name in ("Host", "Pod", "Slurm job")]


def restart(server):
    if hasattr(server, "stopped"):
        with server.stopped():
            return
    server.stop(check=True)
    server.up()


@pytest.mark.parametrize("back_end", PLACES, indirect=True)
def test_a_fixed_run_reuses_what_the_edit_cannot_affect_after_a_restart(back_end, tmp_path):
    server, on_slurm = back_end.server, hasattr(back_end.server, "cluster")

    def run(source, *command):
        ((server.home if on_slurm else tmp_path) / "pipeline.py").write_text(source)
        done = server.run(*command, check=False, timeout=500, **({} if on_slurm else {"cwd": tmp_path}))
        assert done.out, done.text
        return done, json.loads(done.out)

    start = ["wingbeat", "run", "--json", *(() if on_slurm else ("--config", server.data / "flyte.yaml"))]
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
