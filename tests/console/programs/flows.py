"""Short tasks for the flows that are tested in every browser."""

import asyncio
import datetime as dt
import os
import pathlib

import flyte

env = flyte.TaskEnvironment(
    "flows", resources=flyte.Resources(cpu=1, memory="256Mi"), env_vars={"OUTAGE": os.environ["OUTAGE"]}
)
daily = flyte.Trigger(
    "daily", flyte.Cron("0 6 * * *", timezone="Europe/Berlin"), inputs={"day": flyte.TriggerTime}, auto_activate=False
)


@env.task(triggers=daily)
async def load(day: dt.datetime) -> None:
    if day.day == 13 and pathlib.Path(os.environ["OUTAGE"]).exists():
        raise ConnectionError("the warehouse is down")


@env.task
async def follow(gate: str) -> None:
    print("waiting \x1b[7mreversed\x1b[0m", flush=True)
    while not pathlib.Path(gate).exists():
        await asyncio.sleep(0.05)
    print("the gate opened")


@env.task
async def export(
    table: str, wait: dt.timedelta = dt.timedelta(minutes=5), limit: int | None = None, dry: bool = False
) -> str:
    return f"{table} {wait} {limit} {dry}"


@env.task
async def reject(size: int) -> None:
    raise ValueError(f"bad token {'x' * size}")


@env.task
async def release() -> bool:
    return await (await flyte.new_condition.aio("approve", prompt="Ship it?", data_type=bool)).wait.aio()
