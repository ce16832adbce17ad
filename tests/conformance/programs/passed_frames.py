"""Cached tasks that hand each other data frames."""

from typing import Annotated

import flyte
import pandas as pd
from flyte.io import HashFunction

env = flyte.TaskEnvironment("passed_frames")
Hashed = Annotated[pd.DataFrame, HashFunction.from_fn(lambda frame: str(frame["n"].tolist()))]


@env.task(cache="auto")
async def make() -> pd.DataFrame:
    return pd.DataFrame({"n": [1, 2, 3], "name": list("abc")})


@env.task(cache="auto")
async def make_hashed() -> Hashed:
    return pd.DataFrame({"n": [1, 2, 3]})


@env.task(cache="auto")
async def double(frame: pd.DataFrame) -> pd.DataFrame:
    return frame.assign(n=frame["n"] * 2)


@env.task(cache="auto")
async def total(frame: pd.DataFrame) -> int:
    return int(frame["n"].sum())


@env.task
async def pipeline() -> int:
    return await total(await double(await make()))


@env.task
async def changes() -> list[int]:
    totals = []
    for frame in (await make(), await make_hashed()):
        totals.append(await total(frame))
        frame.loc[0, "n"] = 100
        totals.append(await total(frame))
    return totals
