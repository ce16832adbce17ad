"""A test runs this, and then deploys a copy with a fix and another price."""

import flyte

env = flyte.TaskEnvironment("mended")
PRICE = 2
PARTS = 0


@env.task
async def count() -> int:
    return 6


@env.task(cache="auto")
async def bill(items: int) -> int:
    return items * PRICE


@env.task
async def split(total: int) -> int:
    return total // PARTS


@env.task
async def main() -> int:
    return await split(await bill(await count()))
