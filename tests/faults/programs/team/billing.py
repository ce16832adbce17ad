"""Fails in its last step: for an unknown currency, or while the file `outage` exists."""

import asyncio
from pathlib import Path

import flyte
import pandas as pd
from stamping import received, stamped

env = flyte.TaskEnvironment("billing", resources=flyte.Resources(cpu="250m"))
RATE = 2
SYMBOLS = {"eur": "E"}


@env.task
async def usage(n: int) -> pd.DataFrame:
    with stamped("usage"):
        await asyncio.sleep(0.5)
        return pd.DataFrame({"hours": range(n)})


@env.task
async def price(hours: pd.DataFrame) -> int:
    with stamped("price"):
        await asyncio.sleep(0.5)
        return int(hours.hours.sum()) * RATE


@env.task
async def invoice(amount: int, currency: str, outage: str) -> str:
    with stamped("invoice"):
        await asyncio.sleep(0.5)
        if Path(outage).exists():
            raise ConnectionError("the bank is down")
        return f"{SYMBOLS[currency]}{amount}"


@env.task
async def main(n: int, currency: str, outage: str) -> str:
    with stamped("main"):
        hours = await received("usage", usage(n))
        amount = await received("price", price(hours))
        return await received("invoice", invoice(amount, currency, outage))
