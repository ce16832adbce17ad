"""Three cached tasks that hand on a data frame, as a `pd.DataFrame` and as a `flyte.io.DataFrame`."""

import flyte
import numpy as np
import pandas as pd
from flyte.io import DataFrame

env = flyte.TaskEnvironment("frames")


def random_frame(megabytes: int) -> pd.DataFrame:
    return pd.DataFrame(np.random.default_rng(0).random((megabytes * 12_500, 10)), columns=list("abcdefghij"))


@env.task(cache="auto")
async def make(megabytes: int) -> pd.DataFrame:
    return random_frame(megabytes)


@env.task(cache="auto")
async def double(frame: pd.DataFrame) -> pd.DataFrame:
    return frame * 2


@env.task(cache="auto")
async def count(frame: pd.DataFrame) -> int:
    return len(frame)


@env.task
async def with_pandas(megabytes: int) -> int:
    return await count(await double(await make(megabytes)))


@env.task(cache="auto")
async def make_stored(megabytes: int) -> DataFrame:
    return DataFrame.wrap_df(random_frame(megabytes))


@env.task(cache="auto")
async def double_stored(frame: DataFrame) -> DataFrame:
    return DataFrame.wrap_df(await frame.open(pd.DataFrame).all() * 2)


@env.task(cache="auto")
async def count_stored(frame: DataFrame) -> int:
    return len(await frame.open(pd.DataFrame).all())


@env.task
async def with_references(megabytes: int) -> int:
    return await count_stored(await double_stored(await make_stored(megabytes)))
