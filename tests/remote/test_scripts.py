"""With the client plugin, a script sees of its runs what `wingbeat run` shows."""

import re
import shutil
import sys
from pathlib import Path

import pytest
from tests.support.terminal import Terminal

pytestmark = pytest.mark.client
PROGRAMS = Path(__file__).with_name("programs")
PIPE = """
import sys, flyte
env = flyte.TaskEnvironment("pipe")

@env.task
def load() -> int:
    return 1

@env.task
def last(x: int) -> int:
    return {result}

@env.task
def main() -> int:
    return last(load())

if __name__ == "__main__":
    {start}
    run.wait()
    print(run.name)
"""


@pytest.fixture
def script(served, tmp_path):
    server, config = served
    shutil.copy(PROGRAMS / "waits.py", tmp_path)
    return lambda case: server.run(sys.executable, "waits.py", config, case, cwd=tmp_path, TMPDIR=str(tmp_path))


def test_a_pipe_gets_the_output_and_the_first_failure_on_standard_error(script):
    done = script("failure")
    assert done.out == "returned None True\n"
    assert "divide | dividing 6" in done.err and "Failed first: divide" in done.err
    assert "  by = 0" in done.err and 'File "waits.py", line 14, in divide' in done.err
    assert done.err.count("Traceback") == 1 and 'labels={"wingbeat.dev/recover-from": "' in done.err


def test_a_quiet_wait_prints_nothing(script):
    assert script("quiet").err.endswith("begin\nend\n")


def test_runs_that_are_awaited_together_each_show_their_ending(script):
    done = script("together")
    assert done.out == "True False\n"
    assert done.err.count("Failed first: divide") == 1 and done.err.count("Run ") - done.err.count("/runs/") == 2


def test_an_argument_that_the_sdk_would_drop_is_refused(script):
    at_start, twice, local, in_a_task = re.findall(r"(?m)^refused: (.*)", script("arguments").out)
    assert "two values for its parameter `x`" in twice
    assert all("no parameter `bye`; did you mean `by`?" in line for line in (at_start, local, in_a_task))


def test_a_task_that_waits_for_a_run_does_not_copy_its_output(script):
    done = script("nested")
    assert "delegate: succeeded" in done.err and "dividing 7" not in done.err


def test_a_terminal_gets_the_tree_and_ctrl_c_leaves_the_run_going(served, tmp_path):
    server, config = served
    shutil.copy(PROGRAMS / "waits.py", tmp_path)
    with Terminal(["python", "waits.py", str(config), "interrupted"], server.env, tmp_path) as terminal:
        terminal.until(lambda text: "endless │ still here" in text and "● endless" in text)
        terminal.type("\x03")
        assert terminal.wait() == 0 and "detached from a run that is running" in terminal.text
        assert not terminal.screen.cursor.hidden


def test_a_script_recovers_a_run_and_gets_its_plan(served, tmp_path):
    server, config = served

    def run(result, labels):
        start = f"flyte.init_from_config({str(config)!r}); run = flyte.with_runcontext(labels={labels}).run(main)"
        (tmp_path / "pipe.py").write_text(PIPE.format(result=result, start=start))
        return server.run(sys.executable, "pipe.py", cwd=tmp_path, TMPDIR=str(tmp_path))

    first = run("x", {}).out.strip()
    second = run("x + 1", {"wingbeat.dev/recover-from": first})
    assert f"Plan for recovering {first}:\n  Reuse load\n  Run last: `last` changed\n" in second.err
    assert f"Reused from {first}: load" in second.err and "Unlike the plan" not in second.err


@pytest.mark.parametrize(
    ("start", "is_up", "says"),
    [
        ("flyte.init_from_config(); flyte.run(main); run = flyte.run(main)", True, 1),
        ("flyte.init_from_config(); run = flyte.run(main)", False, 0),
        ("flyte.init_from_config(); run = flyte.with_runcontext(mode='local').run(main)", True, 0),
        ("flyte.init(); run = flyte.run(main)", True, 0),
    ],
    ids=["no configuration", "no server", "local mode", "no search"],
)
@pytest.mark.parametrize("served", ["--no-auth"], indirect=True)
def test_a_script_says_once_that_it_does_not_use_the_local_server(served, tmp_path, start, is_up, says):
    server, _ = served
    (tmp_path / "pipe.py").write_text(PIPE.format(result="x", start=start))
    folder = server.data if is_up else tmp_path / "none"
    done = server.run(sys.executable, "pipe.py", cwd=tmp_path, WINGBEAT_DATA_DIR=str(folder))
    assert done.err.count("the tasks run in this process") == says
