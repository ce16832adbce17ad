"""Cached tasks that hand each other data frames."""

import asyncio
from dataclasses import dataclass
from typing import Annotated

import flyte
import pandas as pd
from flyte.io import DataFrame, File, HashFunction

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


@env.task
async def uncached() -> pd.DataFrame:
    return pd.DataFrame({"made": [7, 8]})


@env.task(cache="auto")
async def describe(frame: pd.DataFrame) -> str:
    return text_of(frame)


def text_of(frame: pd.DataFrame) -> str:
    return f"{frame.to_dict()} {frame.dtypes.tolist()} {frame.index.name} {frame.attrs}"


@dataclass
class Split:
    train: DataFrame
    notes: File


@env.task(cache="auto")
async def several(frames: dict[str, pd.DataFrame], split: Split, maybe: pd.DataFrame | None) -> int:
    return sum(map(len, frames.values())) + len(await split.train.open(pd.DataFrame).all()) + len(maybe)


@env.task
async def make_split() -> Split:
    async with (notes := File.new_remote("notes.txt")).open("wb") as file:
        await file.write(b"notes")
    return Split(DataFrame.wrap_df(pd.DataFrame({"n": [1]})), notes)


@env.task
async def made_anew(given: pd.DataFrame) -> list[str]:
    frames = {name: pd.DataFrame({name: range(size)}) for size, name in enumerate("abcde")}
    size = await several(frames, await make_split(), given)
    described = [await describe(each) for each in (await uncached(), pd.DataFrame({"own": [1.5]}), given)]
    return [*described, str(size)]


@env.task
async def nearly_equal() -> bool:
    frame = pd.DataFrame({"a": [1, 2], "b": [3, 4]})
    noted = frame.copy()
    noted.attrs["unit"] = "kg"
    variants = [frame, frame[["a"]], frame[["b", "a"]], frame.astype("uint64"), frame.set_axis([5, 6]), noted]
    variants += [frame.rename_axis("row"), frame.iloc[::-1], frame.replace({1: 2, 2: 1})]
    return [await describe(each) for each in variants] == [text_of(each) for each in variants]


@env.task(cache=flyte.Cache("auto", serialize=True))
async def once(frame: pd.DataFrame) -> int:
    await asyncio.sleep(1)
    return len(frame)


@env.task
async def at_once() -> list[int]:
    return await asyncio.gather(*(once(pd.DataFrame({"n": [1, 2]})) for _ in range(3)))
