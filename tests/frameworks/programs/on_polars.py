import sys

import flyte
import flyte.remote
import polars as pl

env = flyte.TaskEnvironment("on_polars")


@env.task
def main() -> tuple[pl.DataFrame, pl.LazyFrame]:
    return pl.DataFrame({"n": [1]}), pl.LazyFrame({"n": [2]})


if __name__ == "__main__":
    flyte.init_from_config(sys.argv[1])
    eager, lazy = flyte.remote.Run.get(sys.argv[2]).outputs()
    print(eager.open(pl.DataFrame).all_sync().rows(), lazy.open(pl.LazyFrame).all_sync().collect().rows())
