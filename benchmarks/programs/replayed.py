"""`main` makes `n` calls and ends its process. Its relaunch writes to `path` how long it took to repeat them."""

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
async def main(n: int, path: str) -> int:
    value, result = 0, pathlib.Path(path)
    for _ in range(n):
        value = await step(value)
    if not result.exists():
        result.touch()
        os.kill(os.getpid(), signal.SIGKILL)
    result.write_text(json.dumps({"seconds": time.monotonic() - IMPORTED, "value": value}))
    return value
