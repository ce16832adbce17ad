"""Stores data of every kind, and reads all of it back without checking it, as a user's program would."""

import asyncio
import dataclasses
import tempfile
from pathlib import Path
from typing import Any

import flyte
import pandas as pd
from flyte.io import Dir, File

env = flyte.TaskEnvironment("harvest", resources=flyte.Resources(cpu=1, memory="500Mi"))


@dataclasses.dataclass
class Bundle:
    parts: Dir
    notes: list[File]


async def folder_of(count: int) -> Dir:
    folder = Path(tempfile.mkdtemp())
    for number in range(count):
        (folder / f"part{number % 2}").mkdir(exist_ok=True)
        (folder / f"part{number % 2}/{number}.txt").write_text("x" * 10)
    return await Dir.from_local(folder)


async def file_of(size: int) -> File:
    (path := Path(tempfile.mkdtemp(), "note.txt")).write_text("x" * size)
    return await File.from_local(path)


async def size_of(value: File | Dir) -> int:
    path = Path(await value.download())
    return sum(each.stat().st_size for each in (path, *path.rglob("*")) if each.is_file())


@env.task(cache="auto")
async def folder(count: int) -> Dir:
    return await folder_of(count)


@env.task(cache="auto")
async def nested() -> tuple[Bundle, dict[str, File | None]]:
    return Bundle(await folder_of(3), [await file_of(5)]), {"some": await file_of(7), "none": None}


@env.task(cache="auto")
async def values() -> tuple[pd.DataFrame, Any]:
    return pd.DataFrame({"n": range(100)}), list(range(3000))


@env.task
async def uncached() -> Dir:
    return await folder_of(4)


@flyte.trace
async def traced() -> Dir:
    return await folder_of(2)


@env.task
async def main(given: File, factor: int = 1) -> list[int]:
    large, (bundle, named), (frame, pickled), fresh = await asyncio.gather(folder(12), nested(), values(), uncached())
    stored = large, bundle.parts, bundle.notes[0], named["some"], fresh, await traced(), given
    return [*[await size_of(each) for each in stored], len(frame), len(pickled), factor]
