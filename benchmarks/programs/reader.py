import time
from pathlib import Path

import flyte

env = flyte.TaskEnvironment("reader")


@env.task
async def count_rows(folder: str) -> int:
    import pandas as pd

    return sum(len(pd.read_csv(path)) for path in Path(folder).iterdir())


@env.task
async def main(folder: str, rows: int, result: str) -> None:
    begin = time.monotonic()
    assert await count_rows(folder) == rows
    Path(result).write_text(str(time.monotonic() - begin))
