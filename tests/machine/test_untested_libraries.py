"""Any installed library is preloaded, unless a trial import or the task's own file gives a reason not to."""

import pytest
from machine_support import ended
from preloading_lab import LIBRARY

pytestmark = pytest.mark.slow

SLOW = "import time\nend = time.thread_time() + {}\nwhile time.thread_time() < end: pass\n"
EXOTIC = LIBRARY + SLOW.format(0.06)
AS_SUBJECT = "import exotic as networkx"
FINDINGS = {
    "import datetime; TODAY = datetime.date.today()": "reads the clock",
    "from datetime import datetime; NOW = datetime.now()": "reads the clock",
    "import time; DAY = time.strftime('%F')": "reads the clock",
    "import uuid; ID = uuid.uuid4()": "draws random numbers",
    "import random; RNG = random.Random()": "draws random numbers",
    "import random; random.seed(1)": "changes the state of random",
    "import os; PID = os.getpid()": "reads the process ID",
    "import os; RUN = os.getenv('RUN_NAME')": "reads RUN_NAME",
    "import os; ALL = dict(os.environ)": "reads all environment variables",
    "import pathlib; OUT = pathlib.Path('out').absolute()": "reads the working directory",
    "import glob; FILES = glob.glob('*.csv')": "reads the working directory",
    "import sys; VERBOSE = '-v' in sys.argv": "reads the command line",
    "import logging; logging.basicConfig()": "changes the root logger",
    "import signal; signal.signal(signal.SIGTERM, print)": "changes a signal handler",
    "import shlex; shlex.quote = lambda text: text": "replaces shlex.quote",
    "print('banner')": "prints something",
    "import mmap; MEMORY = mmap.mmap(-1, 8)": "creates shared memory",
    "import socket; PAIR = socket.socketpair()": "leaves a file, socket or device open",
    "import _thread, time; _thread.start_new_thread(time.sleep, (600,))": "starts a thread",
    "import flyte": "uses the Flyte SDK",
}


@pytest.fixture
async def machine(folders, lab):
    lab.install("exotic", EXOTIC)
    async with folders.running(mode="zygote", preload_untested=True) as machine:
        yield machine


async def test_a_library_is_preloaded_if_that_is_worth_a_zygote(lab, machine):
    lab.install("small", LIBRARY)
    assert await lab.run(machine, 2, "import small as networkx") == ["None cold"] * 2
    assert (lab.note, lab.zygotes()) == ("", 1)
    assert await lab.run(machine, 2, AS_SUBJECT, env={"MODE": "a"}) == ["a cold", "a warm"]
    assert lab.note == "preloaded exotic"


async def test_each_attempt_imports_what_fails_the_trial_and_the_rest_is_preloaded(lab, machine):
    for number, text in enumerate(FINDINGS):
        lab.install(f"lib{number}", text)
    lab.install("outer", "import lib0")
    names = [f"lib{number}" for number in range(len(FINDINGS))]
    top = f"{AS_SUBJECT}\nbefore = set(sys.modules)\nimport lib0, outer, {', '.join(names)}\n"
    top += f"assert not before & {{'outer', *{names}}}"
    assert await lab.run(machine, 3, top) == ["None cold", "None cold", "None warm"]
    for name, finding in zip(names, FINDINGS.values(), strict=True):
        assert f"(importing {name} {finding})" in lab.note
    assert await lab.run(machine, 2, f"os.getpid()\n{top}") == ["None cold", "None warm"]


async def test_a_side_effect_of_an_import_happens_once_per_attempt(lab, machine):
    count = lab.root / "count"
    lab.install("writer", f"import exotic\nwith open('{count}', 'a') as file: file.write('w')")
    lab.install("caller", f"import os; os.system('printf c >> {count}')")
    lab.install("needy", "open('data.txt').close()")
    seen = await lab.run(machine, 5, f"import writer, caller, needy\n{AS_SUBJECT}", files={"data.txt": ""})
    assert (seen[-1], count.read_text()) == ("None warm", "wc" * 5)
    assert all(reason in lab.note for reason in ("writes a file", "runs a program", "fails outside a task"))


async def test_files_that_an_import_reads_are_those_of_the_attempt(lab, machine):
    (shared := lab.root / "settings").write_text("old")
    lab.install("exotic", f"{EXOTIC}with open('rc' if os.path.exists('rc') else '{shared}') as f: MODE = f.read()")
    assert await lab.run(machine, 2, AS_SUBJECT) == ["old cold", "old warm"]
    shared.write_text("newer")
    assert await lab.run(machine, 3, AS_SUBJECT) == ["newer cold", "newer cold", "newer warm"]
    assert await lab.run(machine, 3, AS_SUBJECT, files={"rc": "own"}) == ["own cold"] * 3
    assert lab.note == "imported by each attempt: exotic (importing exotic reads rc)"


async def test_what_the_task_sets_up_above_an_import_is_seen_by_it(lab, machine):
    lab.install("config", "class Settings: pass\nlevel, settings = 0, Settings()\nsettings.options = {}")
    lab.install("driver", "")
    seen = "config.level, config.settings.options, logging.root.handlers, hasattr(driver, 'dumps')"
    lab.install("exotic", f"{EXOTIC}import config, driver, logging\nMODE = any(({seen}))")
    changes = {
        "config.level = 1": "config.level",
        "config.settings.options['a'] = 1": "config.settings",
        "import logging; logging.basicConfig()": "the root logger",
        "sys.modules['driver'] = json": "the module driver",
    }
    for change, name in changes.items():
        assert await lab.run(machine, 2, f"import config\n{change}\n{AS_SUBJECT}") == ["True cold"] * 2
        assert f"exotic (the task changes {name} above the import)" in lab.note


async def test_an_object_that_a_library_created_is_finalized_in_each_attempt(lab, machine):
    lab.install("exotic", f"{EXOTIC}class Buffer:\n    def __del__(self): print('flushed')\nbuffer = Buffer()")
    assert await lab.run(machine, 2, AS_SUBJECT) == ["None cold", "None warm"]
    assert lab.folders.output("t0")[-1] == lab.folders.output("t1")[-1] == "flushed"


async def test_what_was_learned_survives_a_restart_without_storing_a_secret(lab, folders):
    lab.install("exotic", EXOTIC)
    lab.install("noisy", "print('banner')")
    top, secret = f"import noisy\n{AS_SUBJECT}", {"secret_env": {"MODE": "hunter2"}}
    copying = f"os.environ['COPY'] = os.environ['MODE']\n{top}"
    async with folders.running(mode="zygote", preload_untested=True) as first:
        assert await lab.run(first, 2, top, **secret) == ["hunter2 cold"] * 2
        await lab.run(first, 2, copying, **secret)
    [file] = folders.state.glob("*.json")
    assert "hunter2" not in file.read_text()
    async with folders.running(mode="zygote", preload_untested=True) as second:
        assert await lab.run(second, 1, top, secret_env={"MODE": "rotated"}) == ["rotated warm"]
        assert await lab.run(second, 2, f"{top}  # edited", **secret) == ["hunter2 cold", "hunter2 warm"]
    async with folders.running(mode="zygote") as only_tested:
        assert await lab.run(only_tested, 1, top, **secret) == ["hunter2 cold"]
    file.write_bytes(file.read_bytes()[:50])
    async with folders.running(mode="zygote", preload_untested=True) as damaged:
        assert await lab.run(damaged, 1, top, **secret) == ["hunter2 cold"]


async def test_an_import_that_takes_most_of_an_attempt_is_named(lab, machine):
    # The library moves the clock, so that its share does not depend on the host's speed.
    lab.install("inner", SLOW.format(0.21) + "time.monotonic = lambda real=time.monotonic: real() + 1000")
    lab.install("heavy", "import inner")
    program = "import flyte\nenv = flyte.TaskEnvironment(name='e')\n@env.task\ndef show() -> None:\n    import heavy"
    await machine.launch(spec := lab.spec(files={"tiny_tasks.py": program}))
    assert "in the task's body); importing heavy took 10" in (await ended(machine, spec.token)).imports


@pytest.mark.parametrize(
    ("change", "library", "expected"),
    [
        (
            "import decimal; decimal.getcontext().prec = 4",
            "import decimal; MODE = str(decimal.Decimal(1) / 3)",
            "0.3333",
        ),
        ("import numpy; numpy.set_printoptions(2)", "import numpy; MODE = str(numpy.ones(1) / 3)", "[0.33]"),
        ("import PIL.Image as i; i.MAX_IMAGE_PIXELS = 7", "from PIL.Image import MAX_IMAGE_PIXELS as MODE", "7"),
    ],
)
async def test_an_import_sees_an_option_of_a_tested_library(lab, machine, change, library, expected):
    lab.install("exotic", EXOTIC + library)
    assert await lab.run(machine, 2, f"{change}\n{AS_SUBJECT}") == [f"{expected} cold"] * 2
    assert "above the import" in lab.note


async def test_two_changes_of_an_option_keep_their_order(lab, machine):
    lab.install("networkx", f"{LIBRARY}import pandas; pandas.options.display.precision = 2")
    top = "import pandas; shown = pandas.options.display; shown.precision = 9\nimport networkx"
    assert await lab.run(machine, 2, f"{top}; networkx.MODE = shown.precision") == ["2 cold"] * 2


async def test_a_library_that_sets_a_variable_anew_leaves_the_imports_above_it_preloaded(lab, machine):
    lab.install("native", "")
    lab.install("polars", "import os, uuid, native; os.environ['SESSION'] = uuid.uuid4().hex")
    seen = await lab.run(machine, 4, f"{AS_SUBJECT}\nimport polars, joblib")
    assert seen[-1] == "None warm"
    assert lab.note.startswith("preloaded exotic;") and "numpy (importing polars sets SESSION differently" in lab.note
