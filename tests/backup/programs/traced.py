"""Two traces that note each execution, and then a wait."""

import asyncio
import os
from pathlib import Path

import flyte
from flyte.io import File

env = flyte.TaskEnvironment(name="traced")


def note(folder: str, what: str) -> None:
    with Path(folder, "executions").open("a") as file:
        print(what, file=file)


@flyte.trace
async def number(folder: str) -> int:
    note(folder, "number")
    return 7


@flyte.trace
async def page(folder: str) -> File:
    note(folder, "page")
    Path("page.txt").write_text("text")
    return await File.from_local("page.txt")


@env.task
async def main(folder: str) -> str:
    count, file = await number(folder), await page(folder)
    Path(folder, f"{os.getpid()}.pid").touch()
    while not Path(folder, "go").exists():
        await asyncio.sleep(0.05)
    return f"{count} {Path(file.path).read_text()}"
