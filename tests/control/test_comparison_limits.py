"""Code is compared in processes, within limits, and nothing else waits for that."""

# ruff: noqa: F811
import asyncio
import signal

import psutil
import pytest
from connectrpc.code import Code
from connectrpc.errors import ConnectError
from tests.control.test_recovery import recovers, runs
from tests.control.test_recovery_code import EDITED, ELSEWHERE, FILES, call, code, play, reasons  # noqa: F401

from wingbeat.control.data.blobs import bundle_uri
from wingbeat.control.data.code import code_of
from wingbeat.control.recovery import code_workers, spare_workers
from wingbeat.control.recovery.code_comparison import CodeComparison
from wingbeat.control.recovery.code_workers import ComparisonWorkers
from wingbeat.control.recovery.edits.verdicts import decode
from wingbeat.control.recovery.edits.worker import Limits
from wingbeat.control.rpc.errors import Busy
from wingbeat.control.workflow import enqueue

pytestmark = pytest.mark.usefixtures("starts_processes")
ZEROS = {"zeros.py": b"ZEROS = [" + b"0," * 500_000 + b"]"}


@pytest.fixture
def frozen(monkeypatch):
    """A queue of the workers, each of which is stopped before it gets its input."""
    processes, exchange = asyncio.Queue(), ComparisonWorkers._exchange

    async def freeze(self, process, *arguments):
        process.send_signal(signal.SIGSTOP)
        processes.put_nowait(psutil.Process(process.pid))
        await exchange(self, process, *arguments)

    monkeypatch.setattr(ComparisonWorkers, "_exchange", freeze)
    return processes


@pytest.fixture
def start(plane, code):
    """Starts to compare an edit in a project."""
    workers = ComparisonWorkers(plane.storage)

    async def compare(project, name="a"):
        bundles = []
        for side, files in enumerate((FILES, EDITED)):
            uri = plane.storage.join("uploads", "org", project, f"{name}{side}")
            await plane.storage.put(uri, await plane.storage.get(bundle_uri((await code(files)).task_template)))
            bundles.append((uri, False))
        return decode(await workers.compare(bundles)).of("flow", "main").code

    return lambda *arguments: asyncio.create_task(compare(*arguments))


@pytest.mark.parametrize(
    ("limits", "more", "why"),
    [
        (Limits(memory=64 << 20), ZEROS, "comparing the code needed more than 64 MiB of memory"),
        (Limits(cpu_seconds=0), ZEROS, "comparing the code took more than 0 seconds of CPU time"),
        (Limits(result=64), {}, "the verdicts of all tasks take more than"),
    ],
    ids=["memory", "cpu", "result"],
)
async def test_past_a_limit_the_run_says_that_nothing_was_compared(plane, code, monkeypatch, limits, more, why):
    monkeypatch.setattr(code_workers, "LIMITS", limits)
    await play(plane, "first", await code(FILES | more))
    assert await play(plane, "second", await code(ELSEWHERE | more), "first") == set()
    assert (await reasons(plane, "second")).startswith(f"nothing was compared, because {why}")


async def test_identical_bundles_are_recognized_past_the_limit_on_memory(plane, code, monkeypatch):
    monkeypatch.setattr(code_workers, "LIMITS", Limits(memory=64 << 20))
    old, new = [code_of((await code(FILES | ZEROS)).SerializeToString()) for _ in range(2)]
    assert (await CodeComparison(plane.storage).edits(old, new)).of("flow", "main").code == ""


async def test_a_project_does_not_wait_for_the_code_of_another(start, frozen):
    slow = [start("busy", str(number)) for number in range(code_workers.PER_PROJECT + 1)]
    stuck = [await frozen.get() for _ in range(code_workers.PER_PROJECT)]
    other = start("other")
    (await frozen.get()).resume()
    assert await other == "`RATE` changed"
    assert frozen.empty() and all(each.cancel() for each in slow)
    await asyncio.wait(slow)
    assert not any(each.is_running() for each in stuck)


async def test_the_largest_worker_gives_way_when_all_together_need_too_much_memory(start, frozen, monkeypatch):
    monkeypatch.setattr(code_workers, "total_memory", lambda: code_workers.LIMITS.memory)
    large = start("large")
    first = await frozen.get()
    small = start("small")
    second = await frozen.get()
    sizes, info = {first.pid: code_workers.LIMITS.memory}, first.memory_info()
    monkeypatch.setattr(psutil.Process, "memory_info", lambda self: info._replace(rss=sizes.get(self.pid, 1)))
    while first.is_running():
        await asyncio.sleep(0.01)
    second.resume()
    assert await small == "`RATE` changed"
    (await frozen.get()).resume()
    assert await large == "`RATE` changed"


async def test_a_comparison_whose_worker_is_killed_is_repeated(start, frozen):
    comparing = start("any")
    (await frozen.get()).kill()
    (await frozen.get()).resume()
    assert await comparing == "`RATE` changed"


async def test_a_comparison_that_is_killed_again_and_again_decides_nothing(plane, code, frozen):
    await plane.create("first")
    await call(plane, "first", "child", await code())
    await plane.create("second", task_spec=(new := await code(ELSEWHERE)), run_spec=recovers(plane, "first"))
    child = asyncio.create_task(call(plane, "second", "child", new))
    for _ in range(code_workers.TRIES):
        (await frozen.get()).kill()
    with pytest.raises(ConnectError, match="received SIGKILL; try again later") as raised:
        await child
    assert raised.value.code is Code.RESOURCE_EXHAUSTED
    retry = asyncio.create_task(call(plane, "second", "child", new))
    (await frozen.get()).resume()
    await retry
    assert not await runs(plane, "second", "child")


async def test_a_comparison_that_ran_out_of_time_is_not_remembered(plane, code, monkeypatch):
    old, new = [code_of((await code(files)).SerializeToString()) for files in (FILES, EDITED)]
    comparison = CodeComparison(plane.storage)
    with monkeypatch.context() as patch, pytest.raises(Busy, match="it took more than 0 seconds"):
        patch.setattr(code_workers, "LIMITS", Limits(seconds=0))
        await comparison.edits(old, new)
    assert (await comparison.edits(old, new)).of("flow", "main").code == "`RATE` changed"


async def test_a_child_is_asked_to_retry_while_the_code_is_compared(plane, code, frozen, monkeypatch):
    await play(plane, "first", await code())
    await plane.create("second", task_spec=(new := await code(ELSEWHERE)), run_spec=recovers(plane, "first"))
    monkeypatch.setattr(enqueue, "DECISION_SECONDS", 0.05)
    with pytest.raises(ConnectError, match="still comparing") as raised:
        await call(plane, "second", "child", new)
    assert raised.value.code is Code.RESOURCE_EXHAUSTED
    monkeypatch.setattr(enqueue, "DECISION_SECONDS", 300)
    retry = asyncio.create_task(call(plane, "second", "child", new))
    (await frozen.get()).resume()
    await retry
    assert frozen.empty() and not await runs(plane, "second", "child")


async def test_a_spare_worker_serves_the_next_comparison_and_an_unused_one_ends(monkeypatch):
    started = asyncio.Queue()

    async def start_worker():
        started.put_nowait(process := await code_workers._start_worker())
        return process

    monkeypatch.setattr(spare_workers, "DELAY_SECONDS", 0)
    monkeypatch.setattr(spare_workers, "BUSY_SECONDS", 0)
    spares = spare_workers.SpareWorkers(start_worker)
    first = await spares.take()
    (spare,) = {await started.get(), await started.get()} - {first}
    monkeypatch.setattr(spare_workers, "KEPT_SECONDS", 0)
    assert await spares.take() is spare
    assert await (await started.get()).wait() == -signal.SIGKILL
    for process in (first, spare):
        process.stdin.close()  # As when the server dies
        assert await process.communicate() == (b"", b"") and process.returncode == 0


async def test_a_spare_worker_does_not_start_while_the_machine_is_busy(monkeypatch):
    busy, started = [True, True, False], asyncio.Queue()

    async def start():
        started.put_nowait(len(busy))
        raise OSError

    monkeypatch.setattr(spare_workers, "DELAY_SECONDS", 0)
    monkeypatch.setattr(spare_workers, "BUSY_SECONDS", 300)
    monkeypatch.setattr(spare_workers, "machine_is_busy", lambda: busy.pop(0))
    await spare_workers.SpareWorkers(start)._keep_one()
    assert started.get_nowait() == 0


def test_a_loop_can_close_while_a_spare_worker_starts(monkeypatch):
    monkeypatch.setattr(spare_workers, "DELAY_SECONDS", 0)
    monkeypatch.setattr(spare_workers, "BUSY_SECONDS", 0)
    monkeypatch.setattr(spare_workers, "START_SECONDS", 0.2)
    keepers = []

    async def main():
        starting = asyncio.Event()

        async def start():
            starting.set()
            return await asyncio.create_subprocess_exec("true", stdin=asyncio.subprocess.PIPE)

        keepers.append(asyncio.create_task(spare_workers.SpareWorkers(start)._keep_one()))
        await starting.wait()

    asyncio.run(main())
    assert keepers[0].done()
