"""test_continue.py copies and edits this."""

import flyte
import pandas as pd

env = flyte.TaskEnvironment("edited", resources=flyte.Resources(cpu="100m", memory="600Mi"))
ROWS = 3


@env.task
async def extract() -> pd.DataFrame:
    print("extracting")
    return pd.DataFrame({"x": range(ROWS)})


@env.task
async def report(frame: pd.DataFrame) -> int:
    return int(frame["y"].sum())


@env.task
async def main() -> int:
    return await report(await extract())
