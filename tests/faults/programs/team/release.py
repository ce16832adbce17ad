"""Trains, asks a person for a number, and ships."""

import asyncio

import flyte
from stamping import received, stamped

env = flyte.TaskEnvironment("release", resources=flyte.Resources(cpu="250m"))


@env.task
async def train(ticket: int) -> str:
    with stamped("train"):
        await asyncio.sleep(1)
        return f"model {ticket}"


@env.task
async def ship(model: str, share: int) -> str:
    with stamped("ship"):
        await asyncio.sleep(1)
        return f"{model} to {share}%"


@env.task
async def main(ticket: int) -> str:
    with stamped("main"):
        model = await received("train", train(ticket))
        approval = await flyte.new_condition.aio("share", prompt=f"Ship {model} to how many?", data_type=int)
        return await received("ship", ship(model, await approval.wait.aio()))
