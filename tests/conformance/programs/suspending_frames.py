"""A parent that may be suspended, and passes a data frame from one child to another by value."""

import asyncio

import flyte
import pandas as pd

env = flyte.TaskEnvironment("frames", env_vars={"WINGBEAT_SUSPEND_AFTER": "0s"})


@env.task
async def make() -> pd.DataFrame:
    return pd.DataFrame({"a": [1, 2, 3]})


@env.task
async def total(frame: pd.DataFrame) -> int:
    await asyncio.sleep(3)
    return int(frame.a.sum())


@env.task
async def main() -> int:
    return await total(await make())
