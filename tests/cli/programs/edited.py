import asyncio
from pathlib import Path

import flyte
import knobs

env = flyte.TaskEnvironment("edited")


def note(folder: str, task: str) -> None:
    with Path(folder, "calls.txt").open("a") as calls:
        print(task, file=calls)


@env.task(cache="auto")
async def load(folder: str) -> int:
    note(folder, "load")
    return 10


@env.task
async def scale(folder: str, value: int) -> int:
    note(folder, "scale")
    while Path(folder, "hold").exists():
        await asyncio.sleep(0.05)
    return value * knobs.factor()


@env.task
async def main(folder: str, offset: int = 0) -> int:
    value = await load(folder)
    return await scale(folder, value) + offset


@env.task
async def approve(folder: str) -> int:
    condition = await flyte.new_condition.aio("ship", prompt="Ship it?", data_type=bool)
    return await scale(folder, 10) if await condition.wait.aio() else 0
