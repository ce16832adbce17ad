"""Tasks that share a file. Each test appends its own `main`."""

import asyncio
import os
from pathlib import Path

import flyte

env = flyte.TaskEnvironment("tables")


def table() -> Path:
    return Path(os.environ["TABLE"])


@env.task
async def load() -> int:
    return table().write_text("100")


@env.task
async def double() -> None:
    table().write_text(str(int(table().read_text()) * 2))


@env.task
async def total(path: str = "") -> int:
    file = Path(path) if path else table()
    return int(file.read_text() or 0) if file.exists() else 0


@env.task
async def step(number: int) -> int:
    return number + 10


async def branches() -> None:
    async def branch(number: int) -> int:
        return await step(await step(number))

    await asyncio.gather(branch(1), branch(2))
