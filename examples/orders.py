"""A task that publishes an artifact, and one that is triggered by each new version."""

import datetime as dt
import pathlib

import flyte
from flyte import artifacts
from flyte.io import File

env = flyte.TaskEnvironment(name="sales")

on_orders = flyte.Trigger(
    name="on_orders",
    automation=flyte.OnArtifact("orders", region="eu"),
    inputs={"orders": flyte.TriggeredArtifact, "day": flyte.TriggeredPartition("date")},
)


@env.task(produces_artifacts=True)
async def collect(day: dt.datetime, region: str = "eu") -> File:
    path = pathlib.Path("orders.csv")
    path.write_text("tea,3\ncoffee,4\n")
    about = artifacts.Metadata(name="orders", partitions={"date": day.date(), "region": region})
    return artifacts.new(await File.from_local(path), about)


@env.task(triggers=on_orders)
async def count(orders: File, day: dt.datetime) -> str:
    async with orders.open("rb") as file:
        lines = bytes(await file.read()).decode().splitlines()
    return f"{day:%d %B}: {sum(int(line.split(',')[1]) for line in lines)} sold"
