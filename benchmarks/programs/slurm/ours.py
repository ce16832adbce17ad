"""The workloads of the `slurm` benchmark. Each parent stays on the server's node, and returns its own seconds."""

import asyncio
import time

import flyte

RESOURCES = flyte.Resources(cpu=1, memory="400Mi")
jobs = flyte.TaskEnvironment("jobs", resources=RESOURCES)
warm = flyte.TaskEnvironment("warm", reusable=flyte.ReusePolicy(replicas=2, concurrency=4, idle_ttl=30))
driver = flyte.TaskEnvironment("driver", depends_on=[jobs, warm])


@jobs.task
async def sleep(number: int, seconds: float) -> int:
    await asyncio.sleep(seconds)
    return number + 1


@warm.task
async def empty(number: int) -> int:
    return number


@driver.task
async def fan_out(count: int, seconds: float = 1.0) -> float:
    begin = time.monotonic()
    await asyncio.gather(*(sleep(number, seconds) for number in range(count)))
    return time.monotonic() - begin


@driver.task
async def chain(count: int) -> float:
    begin, value = time.monotonic(), 0
    while value < count:
        value = await sleep(value, 0.0)
    return time.monotonic() - begin


@driver.task
async def reusable(count: int, queue: str = "") -> float:
    task, number = empty.override(queue=queue or None), 0
    for _ in range(10):  # until both workers run
        await asyncio.gather(*(task(number := number + 1) for _ in range(16)))
        await asyncio.sleep(0.5)
    begin = time.monotonic()
    await asyncio.gather(*(task(-number) for number in range(count)))
    return time.monotonic() - begin
