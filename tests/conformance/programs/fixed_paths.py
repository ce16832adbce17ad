"""Tasks that read data at a path of the user's choice, or an uploaded folder."""

import pathlib

import flyte
from flyte.io import Dir, File

env = flyte.TaskEnvironment("fixed_paths")


@env.task(cache="auto")
async def cached(table: File) -> str:
    return pathlib.Path(await table.download()).read_text()


@env.task
async def names(folder: Dir) -> list[str]:
    return sorted([file.name async for file in folder.walk()])


@env.task
async def read(path: str, version: str = "") -> str:
    return await cached(File.from_existing_remote(path, file_cache_key=version or None))


@env.task
async def listing(path: str) -> list[str]:
    return await names(Dir.from_existing_remote(path))
