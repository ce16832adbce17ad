"""Tasks that edit, move and delete what they download from a cached producer."""

import pathlib
import shutil

import flyte
from flyte.io import Dir, File

env = flyte.TaskEnvironment(name="consumers")


@env.task(cache="auto")
async def make() -> tuple[File, Dir]:
    pathlib.Path("made").mkdir()
    pathlib.Path("made/rows.txt").write_text("one\n")
    return await File.from_local("made/rows.txt"), await Dir.from_local("made")


def append(path):
    with open(path, "a") as file:
        file.write("one more\n")
    return len(pathlib.Path(path).read_text().splitlines())


@env.task
async def consume(file: File, folder: Dir, turn: int) -> list[int]:
    files = [await file.download(), file.download_sync(), *(each.download_sync() for each in folder.walk_sync())]
    folders = [await folder.download(), folder.download_sync()]
    lines = [append(path) for path in (*files, *(f"{each}/rows.txt" for each in folders))]
    shutil.move(files[0], "moved.txt")
    pathlib.Path(files[1]).unlink()
    shutil.rmtree(folders[0])
    return lines


@env.task
async def main() -> tuple[list[list[int]], str, bool]:
    file, folder = await make()
    lines = [await consume(file, folder, turn) for turn in range(2)]
    own = pathlib.Path("own.txt").absolute()
    own.touch()
    return lines, await file.download(), await File(path=str(own)).download() == str(own)
