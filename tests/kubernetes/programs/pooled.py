"""A task that says where it runs, and goes on until it is told what to do."""

import asyncio
import os
import time
from pathlib import Path

import flyte
import flyte.errors

env = flyte.TaskEnvironment("pooled", reusable=flyte.ReusePolicy(replicas=1, concurrency=2, idle_ttl=30))
FOLDER = Path(os.environ.get("FOLDER", "."))


def begin() -> Path:
    context = flyte.ctx()
    name = context.action.name
    with (FOLDER / "begun").open("a") as file:
        file.write(f"{name} {context.attempt_number} {os.getpid()}\n")
    return FOLDER / f"{name}.told"


@env.task
async def step() -> None:
    told = begin()
    while not told.exists():
        await asyncio.sleep(0.02)
    if told.read_text() == "crash":
        os._exit(3)


@env.task
async def stubborn() -> None:
    """Lets nobody else run, and cannot be cancelled."""
    begin()
    time.sleep(600)


@env.task
async def resumed() -> None:
    """Has a system failure after each save, so it can only succeed by resuming."""
    begin()
    checkpoint = flyte.ctx().checkpoint
    if await checkpoint.load() is None:
        await checkpoint.save(b"half")
        raise flyte.errors.RuntimeSystemError("Lost", "the node is going away")
