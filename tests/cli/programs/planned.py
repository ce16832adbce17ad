import asyncio
import os
from pathlib import Path

import flyte
import flyte.remote

env = flyte.TaskEnvironment("planned")
ROWS = 3


@env.task
async def rate() -> int:
    return 2


@env.task
async def extract(table: str) -> str:
    Path(table).write_text(str(ROWS))
    return table


@env.task
async def total(table: str) -> int:
    return int(Path(table).read_text())


@env.task
async def main(table: str) -> int:
    return await rate() * await total(await extract(table))


@env.task
async def both(table: str) -> int:
    return (await asyncio.gather(extract(table), rate()))[1]


@env.task
async def vat() -> int:
    from shop.rules import VAT

    return VAT


@env.task
async def taxed() -> str:
    return f"{await vat()}{os.environ.get('UNIT', '')}"


@env.task
async def start() -> int:
    run = await flyte.run.aio(flyte.remote.Task.get("library.rate", auto_version="latest"))
    await run.wait.aio(quiet=True)
    return (await run.outputs.aio())[0]


@env.task
async def starting() -> int:
    return await start()
