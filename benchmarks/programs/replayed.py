"""`main` makes `n` calls and writes to `path` how long that took. It ends its process when that file is removed."""

import asyncio
import json
import os
import pathlib
import signal
import time

import flyte

warm = flyte.TaskEnvironment("replayed_steps", reusable=flyte.ReusePolicy(replicas=1, concurrency=10, idle_ttl=600))
env = flyte.TaskEnvironment("replayed", depends_on=[warm])
IMPORTED = time.monotonic()


@warm.task
async def step(i: int) -> int:
    return i + 1


@env.task
async def main(n: int, path: str) -> None:
    value, result = 0, pathlib.Path(path)
    for _ in range(n):
        value = await step(value)
    result.with_suffix(".new").write_text(json.dumps({"seconds": time.monotonic() - IMPORTED, "value": value}))
    result.with_suffix(".new").replace(result)
    await asyncio.to_thread(wait_for_removal, result)
    os.kill(os.getpid(), signal.SIGKILL)


def wait_for_removal(path: pathlib.Path) -> None:
    while path.exists():
        time.sleep(0.2)
