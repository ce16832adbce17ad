"""How long a replica has between SIGTERM and SIGKILL."""

from __future__ import annotations

import asyncio

from local_support import HELLO, SERVE, House, revision, until
from test_resources import task

from wingbeat.apps.backend import Scale, Timeouts
from wingbeat.machine import BudgetSettings

LINGERS = f"""
import os, signal, time
def finish(*_):
    open(os.environ["TERMINATED"], "w").close()
    time.sleep(float(os.environ["SECONDS_OF_WORK"]))
    print("the work is done", flush=True)
    os._exit(0)
signal.signal(signal.SIGTERM, finish)
{SERVE}"""


def lingering(house: House, seconds: float, **fields):
    env = {"TERMINATED": str(house.root / "terminated"), "SECONDS_OF_WORK": str(seconds)}
    return revision(source=LINGERS, env=env, **fields)


async def log_at_zero(house: House) -> str:
    await house.ready()
    await house.seen(lambda seen: not seen.replicas)
    return "\n".join([line.text async for line in house.backend.logs(HELLO)])


async def test_background_work_gets_the_request_timeout(house: House) -> None:
    async with house.open(grace=0.1) as backend:
        await backend.apply(lingering(house, 1, scale=Scale(idle_seconds=0.3)))
        assert "the work is done" in await log_at_zero(house)


async def test_the_log_says_when_that_runs_out_and_what_to_set(house: House) -> None:
    async with house.open(grace=0.1) as backend:
        await backend.apply(lingering(house, 600, scale=Scale(idle_seconds=0.3), timeouts=Timeouts(request=1)))
        log = await log_at_zero(house)
        assert "shutdown timed out, 1 s after SIGTERM" in log and "Timeouts(request=" in log


async def test_a_deletion_cuts_a_shutdown_short(house: House) -> None:
    async with house.open(grace=0.1) as backend:
        await backend.apply(lingering(house, 3000, timeouts=Timeouts(request=3600)))
        await house.ready()
        await backend.stop(HELLO)
        await until((house.root / "terminated").exists)
        await asyncio.wait_for(backend.delete(HELLO), 60)
        assert await house.machine.tokens() == []


async def test_so_does_a_task_that_needs_its_gpu(house: House) -> None:
    async with house.open(grace=0.1, budget=BudgetSettings(cpus=2, memory=1 << 32, startups=4, gpus=1)) as backend:
        await backend.apply(lingering(house, 3000, gpus=1, timeouts=Timeouts(request=3600)))
        await house.ready()
        await backend.stop(HELLO)
        await until((house.root / "terminated").exists)
        await task(house, "train", gpus=1)
        await house.seen(lambda seen: not seen.replicas)
        assert any("its GPU is needed" in line.text for line in [each async for each in backend.logs(HELLO)])
