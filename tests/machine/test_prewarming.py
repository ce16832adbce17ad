"""Warm zygotes start between two runs, and give way to other work."""

import pytest
from machine_support import ended, until
from preloading_lab import LIBRARY

from wingbeat.machine.pool import prewarming

pytestmark = pytest.mark.slow

SLOW = f"""{LIBRARY}
import time
end = time.thread_time() + {prewarming.MIN_IMPORT_SECONDS + 0.05}
while time.thread_time() < end:
    pass
"""


@pytest.fixture
async def machine(folders):
    async with folders.running(mode="zygote") as machine:
        yield machine


def hold_imports_outside_tasks(lab, before=""):
    """Returns the file that holds them, and the one that shows that an import is held."""
    hold, held = lab.root / "hold", lab.root / "held"
    hold.touch()
    # Through `posix`, which a trial import does not watch.
    wait = f"""
import posix
if not posix.getcwd().startswith('{lab.folders.state}') and posix.access('{hold}', 0):
    os.mkfifo('{held}' + str(PID))
    while posix.access('{hold}', 0):
        time.sleep(0.01)
"""
    lab.install("networkx", SLOW + before + wait)
    return hold, lambda: len(list(lab.root.glob("held*")))


def ready(machine):
    return len(machine._preloading._pool._ready)


async def test_the_second_run_finds_its_zygote_ready(lab, machine):
    lab.install("networkx", SLOW)
    assert await lab.run(machine, 1) == ["None cold"]
    await until(lambda: ready(machine) == 1, 60)
    assert await lab.run(machine, 1, "import networkx # edited") == ["None warm"]
    assert lab.zygotes() == 2


async def test_nothing_starts_while_a_task_runs(lab, machine):
    lab.install("networkx", SLOW)
    await machine.launch(other := lab.folders.spec("other", "sleep", "600"))
    assert await lab.run(machine, 1) == ["None cold"]
    pool = machine._preloading._pool
    assert not pool._starting and not pool._ready
    await machine.kill(other.token, why="done")
    await until(lambda: ready(machine) == 1, 60)


async def test_other_work_cancels_the_start_and_a_later_attempt_is_still_preloaded(lab, machine):
    hold, held = hold_imports_outside_tasks(lab)
    assert await lab.run(machine, 1) == ["None cold"]
    await until(lambda: held() == 2, 60)  # the zygote and its trial
    await machine.launch(other := lab.folders.spec("other", "true"))
    await ended(machine, other.token)
    await until(lambda: not machine._preloading._pool._starting)
    assert ready(machine) == 0
    hold.unlink()
    assert await lab.run(machine, 1) == ["None warm"]


async def test_a_file_that_is_saved_while_the_zygote_imports_is_read_again(lab, machine):
    (settings := lab.root / "settings").write_text("old")
    hold, held = hold_imports_outside_tasks(lab, f"with open('{settings}') as file: MODE = file.read()\n")
    assert await lab.run(machine, 1) == ["old cold"]
    await until(lambda: held() == 2, 60)
    settings.write_text("new")
    hold.unlink()
    await until(lambda: ready(machine) == 1, 60)
    assert await lab.run(machine, 3) == ["new cold", "new cold", "new warm"]
