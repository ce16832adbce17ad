import asyncio
import fcntl
import os
import time
from pathlib import Path

import flyte

gpu = flyte.Resources(gpu=1)
cpu = flyte.TaskEnvironment("cpu")
warm = flyte.TaskEnvironment("warm", resources=gpu, reusable=flyte.ReusePolicy(replicas=1, idle_ttl=3600))
env = flyte.TaskEnvironment("lending", resources=gpu, depends_on=[cpu, warm])


@cpu.task
def prepare(folder: str) -> None:
    (mark := Path(folder, "waiting")).touch()
    while mark.exists():
        time.sleep(0.05)


@env.task
def now() -> float:
    return time.time()


def lock(folder):
    """Held until the process exits."""
    fcntl.flock(os.open(folder, os.O_RDONLY), fcntl.LOCK_EX)


@warm.task
async def borrow(folder: str) -> None:
    if folder:
        await asyncio.to_thread(lock, folder)


@warm.task
async def nested() -> None:
    await borrow("")


@env.task
async def main(folder: str) -> float:
    await prepare.aio(folder)
    await now.aio()
    await (await flyte.run.aio(now)).wait.aio(quiet=True)
    await borrow(folder)
    await asyncio.to_thread(lock, folder)  # Returns when the worker has been stopped.
    return time.time()
