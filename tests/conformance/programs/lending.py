import asyncio
import fcntl
import os
import time
from pathlib import Path

import flyte
import flyte.remote

gpu = flyte.Resources(gpu=1)
cpu = flyte.TaskEnvironment("cpu")
warm = flyte.TaskEnvironment("warm", resources=gpu, reusable=flyte.ReusePolicy(replicas=1, idle_ttl=3600))
suspends = flyte.TaskEnvironment("suspends", env_vars={"WINGBEAT_SUSPEND_AFTER": "0s"})
env = flyte.TaskEnvironment("lending", resources=gpu, depends_on=[cpu, warm, suspends])


@cpu.task
def prepare(folder: str) -> None:
    (mark := Path(folder, "waiting")).touch()
    while mark.exists():
        time.sleep(0.05)


@env.task
def now() -> float:
    return time.time()


@suspends.task
async def wait_for(run: str) -> None:
    await (await flyte.remote.Run.get.aio(run)).wait.aio(quiet=True)


@env.task
async def through_a_suspended_child(run: str) -> None:
    await wait_for(run)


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
