"""Tasks with something that is easy to overlook: an earlier attempt, a long line, the last of many files or inputs."""

import dataclasses
import pathlib
import tempfile

import flyte
import pandas as pd
from flyte.io import Dir, File

env = flyte.TaskEnvironment("findable", resources=flyte.Resources(cpu="100m", memory="512Mi"))


@env.task(retries=1)
async def twice(marker: str) -> None:
    if not pathlib.Path(marker).exists():
        pathlib.Path(marker).touch()
        raise ConnectionError("the first error")
    raise ValueError("the second error")


@env.task
async def chatty() -> None:
    for number in range(400):
        print(f"{'x' * 20_000} needle {'y' * 5000}" if number == 200 else f"line {number}")


@flyte.trace
async def step(number: int) -> None:
    pass


@env.task
async def last_step(table: str) -> None:
    raise LookupError(f"no table {table}")


@env.task
async def many_steps() -> None:
    for number in range(30):
        with flyte.group(f"stage-{number}"):
            await step(number)
    await last_step("orders")


@dataclasses.dataclass
class Model:
    weights: File
    rate: float


@env.task
async def store() -> tuple[Model, Dir, list[File], pd.DataFrame]:
    folder = pathlib.Path(tempfile.mkdtemp())
    names = ["a/part.txt", "b/part.txt", *(f"c/{number:02}.txt" for number in range(22)), "weights.txt"]
    for name in names:
        (folder / name).parent.mkdir(exist_ok=True)
        (folder / name).write_text(f"content of {name}")
    weights = await File.from_local(folder / "weights.txt")
    parts = [await File.from_local(folder / name) for name in names[:12]]
    return Model(weights, 0.1), await Dir.from_local(folder), parts, pd.DataFrame({"orders": [12, 7]})


@env.task
async def scores(last: int) -> list[int]:
    return [*range(120), last]


@env.task
async def wide(a: int, b: int, c: int, d: int, e: int, f: int, g: int, h: int, ninth: int) -> None:
    pass
