"""Stores data in each way that a task can, and reads it back in a later run."""

import pathlib
import tempfile

import flyte
from flyte.io import Dir, File

env = flyte.TaskEnvironment(name="archive")


@flyte.trace
async def count(text: str) -> int:
    return len(text)


@env.task(cache="auto")
async def store(stamps: str) -> tuple[File, Dir, int]:
    with pathlib.Path(stamps, "store").open("a") as stamp:
        stamp.write("ran\n")
    local = pathlib.Path(tempfile.mkdtemp())
    (local / "deep/er").mkdir(parents=True)
    for name in ("top", "deep/er/bottom"):
        (local / name).write_text(name)
    return await File.from_local(local / "top"), await Dir.from_local(local), await count("four")


@env.task
async def main(stamps: str) -> str:
    file, folder, number = await store(stamps)
    files = [file, *[each async for each in folder.walk()]]
    return " ".join([*sorted([pathlib.Path(await each.download()).read_text() for each in files]), str(number)])
