"""A fan-out of the workload that is copied beside this file."""

import asyncio
import json
import os
import pathlib
import sys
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


@env.task
async def launch(i: int) -> str:
    return json.dumps({"argv": [*sys.argv[:-1], "isolated"], "env": dict(os.environ)})


@env.task
async def remember(path: str) -> None:
    """Write how `isolated` is launched, for the fork floor."""
    pathlib.Path(path).write_text(await launch(1))
