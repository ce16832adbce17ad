"""Training that saves a checkpoint, says so in a file, and is then interrupted. It returns what each launch added."""

import asyncio
import os
import pathlib

import flyte

plain = flyte.TaskEnvironment("plain")
reused = flyte.TaskEnvironment("reused", reusable=flyte.ReusePolicy(replicas=1, idle_ttl=60))


async def train(folder: str) -> str:
    checkpoint, attempt = flyte.ctx().checkpoint, flyte.ctx().attempt_number
    saved = await checkpoint.load()
    assert checkpoint.prev_exists() == (saved is not None)
    steps = saved.read_text().split() if saved else []
    launch = len(list(pathlib.Path(folder).iterdir()))
    marker = pathlib.Path(folder, str(launch))
    if launch in (0, 3):
        marker.touch()
        raise ValueError("failed before saving")
    steps.append(f"launch{launch}/attempt{attempt + 1}")
    await checkpoint.save(" ".join(steps).encode())
    marker.write_text(str(os.getpid()))
    if launch == 2:
        raise ValueError("failed after saving")
    if launch in (1, 4):
        await asyncio.sleep(3600)
    return " ".join(steps)


@plain.task(retries=3)
async def in_process(folder: str) -> str:
    return await train(folder)


@reused.task(retries=3)
async def in_worker(folder: str) -> str:
    return await train(folder)
