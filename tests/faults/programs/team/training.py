"""Two trainings that do not fit the server at once, and last until the file `gate` exists."""

import asyncio
from pathlib import Path

import flyte
import pandas as pd
from stamping import received, stamped

env = flyte.TaskEnvironment("training", resources=flyte.Resources(cpu="250m"))


@env.task
async def prepare(n: int) -> pd.DataFrame:
    with stamped("prepare"):
        return pd.DataFrame({"x": range(n)})


@env.task
async def fit(rows: pd.DataFrame, rate: int, gate: str) -> int:
    with stamped(f"fit{rate}"):
        while not Path(gate).exists():
            await asyncio.sleep(0.2)
        return rate * len(rows)


@env.task
async def score(rows: pd.DataFrame, rates: list[int]) -> int:
    with stamped("score"):
        return int(rows.x.sum()) * sum(rates)


@env.task
async def main(n: int, gate: str) -> int:
    with stamped("main"):
        rows = await received("prepare", prepare(n))
        large = fit.override(resources=flyte.Resources(cpu="2500m"))
        rates = await asyncio.gather(*(received(f"fit{rate}", large(rows, rate, gate)) for rate in (1, 2)))
        return await received("score", score(rows, list(rates)))
