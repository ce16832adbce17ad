"""A fan-out of the workload that is copied beside this file."""

import asyncio
import pathlib
import time

import flyte
from workload import work

env = flyte.TaskEnvironment(name="sweep")
pool = flyte.TaskEnvironment(name="pool", reusable=flyte.ReusePolicy(replicas=2, concurrency=4, idle_ttl=600))
env.add_dependency(pool)


@env.task
async def isolated(i: int) -> int:
    return work(i)


@pool.task
async def reused(i: int) -> int:
    return work(i)


@env.task
async def wide(n: int, path: str, kind: str) -> None:
    task = reused if kind == "reused" else isolated
    begin = time.monotonic()
    assert sum(await asyncio.gather(*(task(i) for i in range(n)))) == n * (n - 1) // 2
    pathlib.Path(path).write_text(str(time.monotonic() - begin))
