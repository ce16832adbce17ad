"""Tasks whose resources come from the project's settings."""

import asyncio
import os

import flyte
import flyte.errors

env = flyte.TaskEnvironment("sized")


@env.task
async def threads() -> str:
    return os.environ["OMP_NUM_THREADS"]


@env.task
async def hog() -> str:
    data = b"x" * 600 * 2**20
    await asyncio.sleep(60)
    return str(len(data))


@env.task
async def main() -> list[str]:
    seen = [os.environ["OMP_NUM_THREADS"], await threads.override(resources=flyte.Resources(cpu=64, gpu=8))()]
    try:
        return [*seen, await hog()]
    except flyte.errors.OOMError as error:
        return [*seen, str(error)]
