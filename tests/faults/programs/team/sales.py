"""Data frames through a cached task, a fan-out, a trace and a task that needs its retry."""

import asyncio

import flyte
import pandas as pd
from stamping import received, stamped

env = flyte.TaskEnvironment("sales", resources=flyte.Resources(cpu="250m"))


@env.task(cache=flyte.Cache("auto", serialize=True))
async def load(day: int) -> pd.DataFrame:
    with stamped("load"):
        await asyncio.sleep(0.5)
        return pd.DataFrame({"shop": [i % 3 for i in range(300)], "amount": [day * i for i in range(300)]})


@env.task
async def select(sales: pd.DataFrame, shop: int, factor: int) -> pd.DataFrame:
    with stamped(f"select{shop}"):
        await asyncio.sleep(1 + shop)
        return sales[sales.shop == shop].assign(amount=lambda rows: rows.amount * factor)


@env.task(retries=1)
async def total(parts: list[pd.DataFrame]) -> pd.DataFrame:
    with stamped("total"):
        await asyncio.sleep(0.5)
        if flyte.ctx().attempt_number == 0:
            raise ConnectionError("the warehouse is busy")
        return pd.concat(parts).groupby("shop", as_index=False).sum()


@flyte.trace
async def look_up(factor: int) -> int:
    with stamped("look_up"):
        return factor


@env.task
async def main(day: int, factor: int) -> pd.DataFrame:
    with stamped("main"):
        factor = await look_up(factor)
        sales = await received("load", load(day))
        parts = await asyncio.gather(*(received(f"select{shop}", select(sales, shop, factor)) for shop in range(3)))
        return await received("total", total(list(parts)))
