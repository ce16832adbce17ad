"""Triggers to backfill, tasks that wait for a file, and a task that waits for another run."""

import asyncio
import datetime as dt
import os
import pathlib

import flyte

env = flyte.TaskEnvironment(name="pipelines")
large = flyte.TaskEnvironment(name="large", resources=flyte.Resources(cpu=2, memory="400Mi"))
FOLDER = os.environ.get("FOLDER", "")
daily = flyte.Trigger(
    name="daily",
    automation=flyte.Cron("0 6 * * *", timezone="Europe/Berlin"),
    inputs={"day": flyte.TriggerTime, "folder": FOLDER},
    auto_activate=False,
)


@env.task(triggers=daily)
def load(day: dt.datetime, folder: str) -> str:
    if pathlib.Path(folder, f"fail-{day:%d}").exists():
        raise ValueError("no data for this day")
    return day.isoformat()


@env.task
async def hold(gate: str) -> str:
    while not pathlib.Path(gate).exists():
        await asyncio.sleep(0.05)
    return gate


@env.task
async def parent(gate: str) -> str:
    return await hold(gate)


@large.task
async def double(n: int) -> int:
    return 2 * n


@large.task
async def start_and_wait(n: int) -> int:
    run = await flyte.run.aio(double, n=n)
    await run.wait.aio()
    return (await run.outputs.aio())[0]
