"""`chain` takes `n` sequential steps, and writes how long they took to `path`. The `*_run` tasks take one."""

import json
import os
import pathlib
import sys
import time
from collections.abc import Awaitable, Callable

import flyte

warm = flyte.TaskEnvironment("links", reusable=flyte.ReusePolicy(replicas=1, concurrency=10, idle_ttl=600))
env = flyte.TaskEnvironment("chain", depends_on=[warm])


@warm.task
async def reusable(i: int) -> int:
    return i + 1


@env.task
async def isolated(i: int) -> int:
    return i + 1


@flyte.trace
async def trace(i: int) -> int:
    return i + 1


@env.task
async def chain(kind: str, n: int, path: str) -> int:
    steps: dict[str, Callable[[int], Awaitable[int]]] = {"reusable": reusable, "isolated": isolated, "trace": trace}
    await steps[kind](-1)
    begin, value = time.monotonic(), 0
    for _ in range(n):
        value = await steps[kind](value)
    seconds = time.monotonic() - begin
    launch = {"argv": sys.argv, "env": dict(os.environ)}
    pathlib.Path(path).write_text(json.dumps({"seconds": seconds, "value": value, "launch": launch}))
    return value


@env.task
async def isolated_run() -> int:
    return await isolated(0)


@warm.task
async def reusable_run() -> int:
    return await reusable(0)
