import tempfile

import flyte
import lance
import pyarrow as pa

from images import image

env = flyte.TaskEnvironment("lance", image=image("tables"))


@env.task
async def squares() -> lance.LanceDataset:
    return lance.write_dataset(pa.table({"square": [n * n for n in range(100)]}), f"{tempfile.mkdtemp()}/squares")


@env.task
async def pick(dataset: lance.LanceDataset, rows: list[int]) -> list[int]:
    return dataset.take(rows)["square"].to_pylist()


@env.task
async def main() -> list[int]:
    return await pick(await squares(), [3, 70])
