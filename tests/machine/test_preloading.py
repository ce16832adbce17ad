"""Tasks forked from a warm zygote see what they would see in a fresh interpreter.

Most cases use a stand-in for a listed library, in a small environment of their own. It records the process and the
variables that it was imported with."""

import os
import signal

import pytest
from machine_support import GIB, ended, until
from preloading_lab import LIBRARY

from wingbeat.machine import BudgetSettings, ProcessState
from wingbeat.machine.pool import warm_pool

pytestmark = pytest.mark.slow


@pytest.fixture
async def machine(folders):
    async with folders.running(mode="zygote") as machine:
        yield machine


async def test_zygotes_are_shared_only_with_the_same_variables_secrets_and_project(lab, machine):
    assert await lab.run(machine, 3, env={"MODE": "a"}) == ["a cold", "a warm", "a warm"]
    assert lab.note == "preloaded networkx"
    assert await lab.run(machine, 2, "import networkx # edited", env={"MODE": "a"}) == ["a warm", "a warm"]
    assert lab.zygotes() == 2
    assert await lab.run(machine, 2, secret_env={"MODE": "hunter2"}) == ["hunter2 cold", "hunter2 warm"]
    assert await lab.run(machine, 1, secret_env={"MODE": "rotated"}) == ["rotated cold"]
    assert await lab.run(machine, 1) == ["None cold"]
    assert await lab.run(machine, 2, env={"MODE": "a"}, project="other") == ["a cold", "a warm"]
    assert lab.zygotes() == 4
    stored = [path for folder in (lab.folders.state, lab.folders.runtime) for path in folder.rglob("*")]
    assert not any(b"hunter2" in path.read_bytes() for path in stored if path.is_file())


async def test_a_variable_set_above_the_import_takes_effect_even_when_it_changes(lab, machine):
    mode = lab.root / "mode"
    mode.write_text("a")
    top = f"os.environ['MODE'] = open('{mode}').read()\nimport networkx\nos.environ['AFTER'] = str(os.getpid())"
    assert await lab.run(machine, 3, top) == ["a cold", "a cold", "a warm"]
    mode.write_text("b")
    assert await lab.run(machine, 1, top) == ["b cold"]
    assert "sets MODE differently" in lab.note and "restarted" in lab.note
    assert await lab.run(machine, 3, top) == ["b cold", "b cold", "b warm"]
    mode.write_text("c")
    assert await lab.run(machine, 4, top) == ["c cold"] * 4
    assert "restarted" not in lab.note


async def test_warning_filters_are_in_the_order_of_a_plain_import(lab, machine):
    add = (
        "import warnings; warnings.filterwarnings('always', '{0}'); warnings.filterwarnings('once', '{0}', append=True)"
    )
    lab.install("networkx", LIBRARY + add.format("n"))
    lab.install("sympy", add.format("s"))
    top = (
        f"{add.format('a')}\nimport networkx\n{add.format('b')}\nimport importlib\n"
        "with warnings.catch_warnings(): importlib.import_module('sympy')\n"
        "networkx.MODE = ''.join(each[1].pattern for each in warnings.filters if each[1])"
    )
    assert await lab.run(machine, 2, top) == ["bnaanb cold", "bnaanb warm"]


async def test_a_file_that_departs_from_its_recording_restarts(lab, machine):
    flag = lab.root / "flag"
    tops = {
        f"if os.path.exists('{flag}'): os.environ['MODE'] = 'own'\nimport networkx": "own cold",
        f"if os.path.exists('{flag}'): sys.path.insert(0, 'lib')\nimport networkx": "own cold",
        f"if not os.path.exists('{flag}'): import sympy\nimport networkx": "None cold",
        f"if os.path.exists('{flag}'): import networkx\nos.environ['MODE'] = 'late'\nimport networkx": "None cold",
        "assert 'networkx' not in sys.modules\nimport networkx": "None cold",
    }
    files = {"lib/networkx.py": LIBRARY + "MODE = 'own'"}
    lab.install("sympy", "")
    for top in tops:
        await lab.run(machine, 2 if "late" in top else 1, top, files=files)
    flag.touch()
    for top, expected in tops.items():
        assert await lab.run(machine, 1, top, files=files) == [expected]
        assert "restarted" in lab.note


async def test_what_cannot_be_replayed_takes_the_plain_path_with_a_reason(lab, machine):
    reasons = {
        "os.environ['ID'] = str(os.getpid())": "sets ID differently between attempts",
        "sys.modules['blocked'] = None": "blocks a module",
        "import warnings; warnings.simplefilter('error', UserWarning)": "warnings into errors",
    }
    for top, reason in reasons.items():
        assert await lab.run(machine, 3, f"{top}\nimport networkx") == ["None cold"] * 3
        assert reason in lab.note and "restarted" not in lab.note
    await until(lambda: lab.zygotes() == 1)


async def test_a_tested_library_that_cannot_be_forked_here_is_imported_by_each_attempt(lab, machine):
    lab.install("sympy", "import threading\nthreading.Thread(target=threading.Event().wait, daemon=True).start()")
    lab.install("xarray", "device = open('/dev/null')")
    lab.install("torch", "class cuda:\n    is_initialized = lambda: True")
    assert await lab.run(machine, 3, "import sympy, xarray, torch, networkx") == ["None cold", "None cold", "None warm"]
    for reason in ("sympy starts a thread", "xarray leaves a file, socket or device open", "torch initializes CUDA"):
        assert reason in lab.note
    await until(lambda: lab.zygotes() == 2)


async def test_an_unknown_package_is_imported_per_attempt_and_its_known_dependency_is_not(lab, machine):
    lab.install("exotic", "import networkx, os\nPID = os.getpid()")
    top = "import exotic, networkx\nassert exotic.PID == os.getpid()"
    assert await lab.run(machine, 2, top) == ["None cold", "None warm"]
    assert lab.note == "preloaded networkx; imported by each attempt: exotic (not tested; see --preload-libraries)"


async def test_variables_set_by_a_library_that_is_not_preloaded_leave_the_earlier_ones_preloaded(lab, machine):
    lab.install("polars", "import os\nos.environ['ALLOCATOR'] = 'tuned'")
    lab.install("xgboost", "import polars")
    top = "import networkx, xgboost\nassert os.environ['ALLOCATOR'] == 'tuned'"
    assert await lab.run(machine, 3, top) == ["None cold", "None cold", "None warm"]
    assert lab.note == "preloaded networkx; imported by each attempt: xgboost (polars is not fork-safe)"


async def test_a_module_of_the_task_shadows_a_library_or_its_dependency(lab, machine):
    lab.install("networkx", LIBRARY + "from helper import MODE")
    lab.install("helper", "MODE = 'installed'")
    assert await lab.run(machine, 2) == ["installed cold", "installed warm"]
    assert await lab.run(machine, 2, files={"networkx.py": LIBRARY + "MODE = 'own'"}) == ["own cold"] * 2
    for top in ("import networkx", "import helper, networkx"):
        assert await lab.run(machine, 2, top, files={"helper.py": "MODE = 'own'"}) == ["own cold"] * 2
        assert "helper is the task's own module" in lab.note


async def test_upgrades_and_edits_are_seen_while_older_tasks_keep_running(lab, machine, monkeypatch):
    monkeypatch.setattr(warm_pool, "RECHECK_SECONDS", 0)
    assert await lab.run(machine, 2) == ["None cold", "None warm"]
    await machine.launch(old := lab.spec(task="wait"))
    lab.install("networkx", LIBRARY + "MODE = MODE or 'patched'")
    assert await lab.run(machine, 1) == ["patched warm"]

    monkeypatch.setattr(warm_pool, "RECHECK_SECONDS", 600)
    lab.install("networkx", LIBRARY + "MODE = MODE or 'v2'")
    (lab.site / "networkx-2.dist-info").mkdir()
    (lab.root / "checkout").mkdir()
    (lab.site / "editable.pth").write_text(str(lab.root / "checkout"))
    editable, top = lab.root / "checkout/team.py", "import team, networkx"
    editable.write_text("import os, networkx; os.environ['MODE'] = 'edited'")
    assert await lab.run(machine, 2, top) == ["v2 cold", "v2 warm"]
    editable.write_text("import os; os.environ['MODE'] = 'edited'; import networkx")
    assert await lab.run(machine, 1, top) == ["edited cold"]

    assert (await machine.observe(old.token)).state is ProcessState.RUNNING
    await machine.kill(old.token, why="done")
    await until(lambda: lab.zygotes() == 2)


async def test_zygotes_are_evicted_for_each_other_and_for_tasks(lab, machine, monkeypatch):
    monkeypatch.setattr(warm_pool, "MAX_ZYGOTES", 1)
    for mode in "ab":
        assert await lab.run(machine, 2, env={"MODE": mode}) == [f"{mode} cold", f"{mode} warm"]
    await until(lambda: lab.zygotes() == 2)
    await machine.launch(lab.spec("", task="wait", memory=4 * GIB))
    await until(lambda: lab.zygotes() == 1)


async def test_preloading_needs_no_function_that_condas_python_lacks(lab, machine):
    missing = "[vars(os).pop(name, None) for name in ('memfd_create', 'pidfd_open')]"
    (lab.site / "conda.pth").write_text(f"import os; exec({missing!r}, {{'os': os}})")
    assert await lab.run(machine, 2) == ["None cold", "None warm"]


async def test_an_idle_zygote_exits(lab, folders):
    async with folders.running(mode="zygote", zygote_idle=1, interpreter=lab.spec().interpreter) as machine:
        await machine.launch(parent := lab.spec(task="wait"))
        await until(lambda: folders.output(parent.token))
        assert await lab.run(machine, 1) == ["None warm"]
        await machine.kill(parent.token, why="done")
        await until(lambda: lab.zygotes() == 1)


@pytest.mark.parametrize("setting", [{"auto_preload": False}, {"budget": BudgetSettings(cpus=2, memory=40 << 20)}])
async def test_nothing_is_preloaded_when_turned_off_or_without_memory(lab, folders, setting):
    async with folders.running(mode="zygote", **setting) as machine:
        assert await lab.run(machine, 3) == ["None cold"] * 3


async def test_a_warm_task_survives_a_server_restart_and_a_killed_zygote_is_replaced(lab, folders):
    first = folders.machine(mode="zygote")
    await first.start()
    await lab.run(first, 1)
    await first.launch(lost := lab.spec(task="wait"))
    await until(lambda: folders.output(lost.token))
    os.kill(int(folders.output(lost.token)[0]), signal.SIGKILL)
    assert (await ended(first, lost.token)).state is ProcessState.LOST
    await first.launch(kept := lab.spec(task="wait"))
    await until(lambda: folders.output(kept.token))
    assert (await first.observe(kept.token)).imports == "preloaded networkx"
    await first.stop(keep=True)
    async with folders.running(mode="zygote") as second:
        assert (await second.observe(kept.token)).state is ProcessState.RUNNING
        await second.kill(kept.token, why="done")
        assert (await second.observe(kept.token)).signal == signal.SIGTERM
        await until(lambda: lab.zygotes() == 1)


async def test_a_task_can_be_aborted_while_its_zygote_hangs_in_an_import(lab, machine):
    hang = lab.root / "hang"
    lab.install(
        "networkx", LIBRARY + f"if os.path.exists('{hang}'): os.system('rm -f {hang}'); import time; time.sleep(600)"
    )
    await lab.run(machine, 1)
    hang.touch()
    await machine.launch(spec := lab.spec())
    await until(lambda: not hang.exists())
    await machine.kill(spec.token, why="abort")
    assert (await machine.observe(spec.token)).reason == "it was cancelled before it started"


async def test_entry_points_in_the_code_bundle_are_found(lab, machine):
    top = "import networkx, importlib.metadata as m\nnetworkx.MODE = len(m.entry_points(group='team'))"
    assert await lab.run(machine, 2, top) == ["0 cold", "0 warm"]
    files = {"own-1.dist-info/entry_points.txt": "[team]\na = os", "own-1.dist-info/METADATA": "Name: own"}
    assert await lab.run(machine, 2, top, files=files) == ["1 cold", "1 warm"]


async def test_a_forked_task_reads_no_metadata_to_find_installed_entry_points(lab, machine):
    top = """import networkx, sys, importlib.machinery, importlib.metadata as m
sys.meta_path.append(importlib.machinery.FrozenImporter)
opened = []
sys.addaudithook(lambda event, args: event == "open" and opened.append(args))
networkx.MODE = (len(m.entry_points(group="console_scripts", name="flyte")), bool(opened))"""
    assert await lab.run(machine, 2, top) == ["[1, False] cold", "[1, False] warm"]


@pytest.mark.parametrize(
    ("above", "library", "below", "expected"),
    [
        ("logging.config.dictConfig({'version': 1})", "", "log.disabled", "False cold"),
        ("logging.getLogger('networkx').setLevel(40)", "log.setLevel(30)", "log.level", "30 cold"),
        ("logging.getLogger('networkx').setLevel(40); logging.basicConfig()", "", "log.level", "40 warm"),
        ("os.cpu_count = lambda: 99", "CPUS = os.cpu_count()", "CPUS", "99 cold"),
        ("import random; random.seed(1)", "import random; random.random()", "random.randrange(1000)", "867 cold"),
    ],
)
async def test_code_above_an_import_has_the_same_effect_in_every_attempt(lab, machine, above, library, below, expected):
    lab.install("networkx", f"{LIBRARY}import logging\nlog = logging.getLogger(__name__)\n{library}")
    top = f"import logging.config\n{above}\nimport networkx\nnetworkx.MODE = networkx.{below}"
    assert await lab.run(machine, 2, top) == [expected.replace("warm", "cold"), expected]


async def test_a_library_keeps_its_seeded_generators_and_namespace_handles(lab, machine):
    kept = "seeded, unseeded, handle = random.Random(1), random.Random(), os.open('/proc/self/ns/uts', os.O_RDONLY)"
    lab.install("networkx", f"{LIBRARY}import random\n{kept}")
    top = """import networkx
assert networkx.seeded.randrange(1000) == 137 and os.readlink(f'/proc/self/fd/{networkx.handle}').startswith('uts')
networkx.MODE = networkx.unseeded.random()"""
    _, second, third = await lab.run(machine, 3, top)
    assert second != third and second.endswith("warm") and third.endswith("warm")
