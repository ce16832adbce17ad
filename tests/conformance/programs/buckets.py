"""Code that relies on the storage behaving like a bucket."""

import asyncio
import multiprocessing
import os
import pathlib
import random
import signal
import subprocess
import sys
import tempfile

import flyte
import pandas as pd
from flyte.io import DataFrame, Dir, File

env = flyte.TaskEnvironment("buckets")
CHILD = """
import pathlib, sys, tempfile, flyte
from flyte.io import File
flyte.init()
with tempfile.TemporaryDirectory() as folder:
    pathlib.Path(folder, "result").write_text("from a child")
    print(File.from_local_sync(f"{folder}/result", sys.argv[1]).path)
"""


def folder_of(files):
    top = pathlib.Path(tempfile.mkdtemp(), "snapshot")
    top.mkdir()
    for name, text in files.items():
        (top / name).write_text(text)
    return top


async def read(file):
    async with file.open("rb") as reader:
        return (await reader.read()).to_bytes().decode()


async def contents(folder):
    return [f"{file.path.removeprefix(folder.path)}={await read(file)}" async for file in folder.walk()]


def store_and_download(text):
    folder = Dir.from_local_sync(folder_of({"shard": text}))
    file = File.from_local_sync(f"{folder.download_sync()}/shard")
    return pathlib.Path(file.download_sync()).read_text()


async def failure(awaitable):
    try:
        await awaitable
    except OSError as error:
        return str(error)


@env.task
def forked() -> list[str]:
    with multiprocessing.get_context("fork").Pool(2) as pool:
        return pool.map_async(store_and_download, "ab").get(60)


@env.task(cache="auto")
async def count(frame: DataFrame) -> str:
    return f"{len(await frame.open(pd.DataFrame).all())} rows in {os.getpid()}"


@env.task
async def main() -> dict[str, list[str]]:
    snapshot = folder_of({})
    (snapshot.parent / "blob").write_text("weights")
    (snapshot / "model.bin").symlink_to("../blob")
    shards = await Dir.from_local(folder_of({f"part-{n:02}": str(n) for n in range(12)}))
    best = Dir.new_remote("best")
    for epoch in "12":
        await Dir.from_local(folder_of({"model": epoch}), remote_destination=best.path)
    parts = Dir.new_remote("parts")
    async with File(path=f"{parts.path}/take#1").open("wb") as writer:
        await writer.write(b"streamed")
    await flyte.storage.put(str(folder_of({"a[1].txt": "put"}) / "a[1].txt"), f"{parts.path}/a[1].txt")
    subprocess.run([sys.executable, "-c", CHILD, f"{parts.path}/sub/child"], check=True)
    seeded = []
    for text in ("first", "second"):
        random.seed(0)
        seeded.append(await File.from_local(folder_of({"same": text}) / "same"))
    direct = File.new_remote("direct.parquet")
    pd.DataFrame({"n": [1, 2]}).to_parquet(direct.path)
    frames = [DataFrame.from_existing_remote(direct.path.rpartition("/")[0], format="parquet") for _ in "12"]
    async with seeded[0].open("r") as reader:
        text = await reader.read()
    return {
        "links": await contents(await Dir.from_local(snapshot)),
        "order": [await read(file) async for file in shards.walk()],
        "best": await contents(best),
        "parts": await contents(parts),
        "seeded": [text, await read(seeded[1])],
        "forked": await forked.aio(),
        "errors": [
            await failure(Dir(path=direct.path).list_files()),
            await failure(DataFrame.from_existing_remote(f"{parts.path}/none", "parquet").open(pd.DataFrame).all()),
        ],
        "counts": [await count(frame) for frame in frames],
    }


@env.task
async def write_and_die(file: File, marker: str) -> str:
    if not pathlib.Path(marker).exists():
        pathlib.Path(marker).touch()
        with file.open_sync("wb") as writer:
            writer.write(b"half" * 100_000)
            writer.flush()
            os.kill(os.getpid(), signal.SIGKILL)
    return await read(file)


@env.task
async def interrupted(marker: str) -> list[str]:
    folder = Dir.new_remote("state")
    file = await File.from_local(folder_of({"model": "whole"}) / "model", f"{folder.path}/model")
    writing = asyncio.Event()

    async def overwrite():
        async with file.open("wb") as writer:
            await writer.write(b"half")
            writing.set()
            await asyncio.Event().wait()

    task = asyncio.create_task(overwrite())
    await writing.wait()
    task.cancel()
    await asyncio.wait([task])
    return [await read(file), await write_and_die(file, marker), *await contents(folder)]
