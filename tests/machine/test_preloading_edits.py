"""Preloaded libraries survive edits and serve imports in a task's body, without changing what the task sees."""

import pytest
from preloading_lab import LIBRARY

pytestmark = pytest.mark.slow

COUNTS_CPUS = f"{LIBRARY}MODE = 'patched' if os.cpu_count() == -1 else MODE"
PATCH = "os.cpu_count = lambda: -1"
IN_BODY = """
import json, os, sys, threading
import flyte
{top}
env = flyte.TaskEnvironment(name="e")

def report(library):
    assert sys.gettrace() is None and threading.gettrace() is None
    print(json.dumps([library.MODE, "cold" if library.PID == os.getpid() else "warm"]))

@env.task
{kind} show() -> None:
    {opening}
    report(networkx)

@env.task
def other() -> None:
    os.environ["MODE"] = "own"
    import networkx
    report(networkx)
"""


def in_body(top="", opening="import networkx", kind="def"):
    return {"tiny_tasks.py": IN_BODY.format(top=top, opening=opening, kind=kind)}


@pytest.fixture
async def machine(folders, lab):
    lab.install("networkx", COUNTS_CPUS)
    async with folders.running(mode="zygote") as machine:
        yield machine


async def test_an_added_import_is_preloaded_and_module_level_code_runs_once(lab, machine):
    lab.install("sympy", "")
    count = f"with open('{lab.root}/count', 'a') as file: file.write('x')\n"
    assert await lab.run(machine, 1, f"{count}import networkx") == ["None cold"]
    assert await lab.run(machine, 2, f"\n{count}import networkx\nos.environ['MODE'] = 'late'") == ["None warm"] * 2
    assert await lab.run(machine, 3, f"{count}import networkx\nimport sympy") == ["None warm", "None cold", "None warm"]
    assert lab.note == "preloaded networkx, sympy"
    assert await lab.run(machine, 2, f"{count}import networkx  # alone") == ["None cold", "None warm"]
    assert (lab.root / "count").read_text() == "x" * 8


@pytest.mark.parametrize(
    ("top", "file", "before", "after"),
    [
        ("import helper", "helper.py", "import os", f"import os; {PATCH}"),
        ("from helper import *; go()", "helper.py", "import os\ndef go(): pass", f"import os\ndef go(): {PATCH}"),
        (
            "from helper import Setup; Setup()",
            "helper.py",
            "import os\nclass Setup:\n def __init__(self): pass",
            f"import os\nclass Setup:\n def __init__(self): {PATCH}",
        ),
        (f"import dotenv\nif dotenv.dotenv_values('.env')['A']: {PATCH}", ".env", "A=", "A=1"),
    ],
    ids=["module", "function", "method", "data"],
)
async def test_a_patch_that_an_edit_puts_above_an_import_takes_effect(lab, machine, top, file, before, after):
    top += "\nimport networkx"
    assert await lab.run(machine, 1, top, files={file: before}) == ["None cold"]
    assert await lab.run(machine, 1, f"\n{top}", files={file: before}) == ["None warm"]
    assert await lab.run(machine, 2, top, files={file: after}) == ["patched cold"] * 2


async def test_an_edit_borrows_nothing_from_another_user_project_or_secret(lab, machine):
    await lab.run(machine, 1)
    for other in ({"user": "bob"}, {"project": "q"}, {"secret_env": {"KEY": "hunter2"}}):
        assert await lab.run(machine, 1, "\nimport networkx", **other) == ["None cold"]
    assert await lab.run(machine, 1, "\nimport networkx") == ["None warm"]


@pytest.mark.parametrize("variable", ["FLYTE_INTERNAL_TASK_NAME", "FLYTE_INTERNAL_VERSION"])
async def test_a_library_that_reads_the_tasks_variables_is_imported_by_each_attempt(lab, machine, variable):
    lab.install("networkx", f"{LIBRARY}MODE = os.getenv('{variable}')")
    for value in "aabc":
        assert await lab.run(machine, 1, env={variable: value}) == [f"{value} cold"]
    assert f"importing networkx reads {variable}" in lab.note


async def test_a_file_that_reads_the_tasks_name_is_recorded_for_each_task(lab, machine):
    top = f"if os.environ['FLYTE_INTERNAL_TASK_NAME'] == 'b': {PATCH}\nimport networkx"
    assert await lab.run(machine, 2, top, env={"FLYTE_INTERNAL_TASK_NAME": "a"}) == ["None cold", "None warm"]
    assert await lab.run(machine, 2, top, env={"FLYTE_INTERNAL_TASK_NAME": "b"}) == ["patched cold"] * 2


@pytest.mark.parametrize("kind", ["def", "async def"])
async def test_imports_that_open_a_body_are_preloaded_for_that_task_alone(lab, machine, kind):
    assert await lab.run(machine, 1, files=in_body("RATE = 1", kind=kind)) == ["None cold"]
    edited = in_body("RATE = 2", kind=kind)
    assert await lab.run(machine, 2, files=edited) == ["None warm"] * 2
    assert await lab.run(machine, 2, files=edited, task="other") == ["own cold"] * 2
    assert await lab.run(machine, 2, files=in_body(opening=f"{PATCH}; import networkx")) == ["patched cold"] * 2


async def test_an_import_in_a_body_sees_all_that_the_file_has_done(lab, machine):
    sets = in_body("os.environ['MODE'] = os.getenv('LIB', 'set')")
    assert await lab.run(machine, 3, files=sets) == ["set cold", "set cold", "set warm"]
    assert await lab.run(machine, 2, files=in_body(PATCH)) == ["patched cold"] * 2


async def test_a_varying_variable_above_the_body_leaves_the_top_of_the_file_preloaded(lab, machine):
    lab.install("sympy", "")
    files = in_body("import networkx\nos.environ['ID'] = str(os.getpid())", "import sympy")
    assert (await lab.run(machine, 4, files=files))[-1] == "None warm"
    assert "imports in the body not preloaded: the task's file sets ID differently" in lab.note


async def test_an_import_error_is_raised_in_the_body(lab, machine):
    opening = "try:\n        import networkx, absent\n    except ImportError as error: networkx.MODE = error.name"
    assert await lab.run(machine, 2, files=in_body(opening=opening)) == ["absent cold", "absent warm"]


@pytest.mark.parametrize("call", ["os.putenv('MODE', 'native')", "os.unsetenv('MODE')"])
async def test_a_write_that_bypasses_os_environ_is_not_replayed_into_it(lab, machine, call):
    assert await lab.run(machine, 3, f"{call}\nimport networkx", env={"MODE": "given"}) == ["given cold"] * 3
    assert "above the import" in lab.note
