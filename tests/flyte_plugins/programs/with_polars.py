import flyte
import polars as pl

from images import image

env = flyte.TaskEnvironment("polars", image=image("tables"))


@env.task
async def sightings() -> pl.DataFrame:
    return pl.DataFrame({"bird": ["wren", "kite", "wren"], "seen": [2, 1, 5]})


@env.task
async def totals(frame: pl.LazyFrame) -> pl.LazyFrame:
    return frame.group_by("bird").sum()


@env.task
async def main() -> dict[str, int]:
    frame = await totals((await sightings()).lazy())
    return dict(frame.collect().iter_rows())
