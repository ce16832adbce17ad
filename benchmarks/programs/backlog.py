"""`main` calls `n` children that never end."""

import asyncio

import flyte

env = flyte.TaskEnvironment("backlog")


@env.task
async def nap(i: int) -> None:
    await asyncio.sleep(100_000)


@env.task
async def main(n: int) -> None:
    await asyncio.gather(*map(nap, range(n)))
