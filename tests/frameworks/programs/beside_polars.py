import sys

import flyte
from flyte.io import DataFrame

env = flyte.TaskEnvironment("beside_polars")


@env.task
def loaded() -> bool:
    return "polars.dataframe" in sys.modules


@env.task
def make() -> DataFrame:
    import polars as pl

    return DataFrame.from_df(pl.DataFrame({"n": [1, 2]}))


@env.task
def main() -> int:
    frame = make()
    import polars as pl

    return frame.open(pl.DataFrame).all_sync()["n"].sum()
