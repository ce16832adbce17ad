"""`exchange.py CONFIG [--without-plugin]` sends and opens each kind of stored value, and checks what it gets."""

import asyncio
import sys
from dataclasses import dataclass
from pathlib import Path

import flyte
import pandas as pd
import pyarrow as pa
from flyte.io import DataFrame, Dir, File

env = flyte.TaskEnvironment(name="exchange")
TREE = {"a [1]*%20ü#?.txt": b"odd", "empty": b"", "sub/large": bytes(range(256)) * 30_000}


@dataclass
class Box:
    file: File
    folder: Dir
    frame: DataFrame


@env.task
async def make(file: File, folder: Dir, frame: DataFrame) -> tuple[File, Dir, DataFrame, Box, str]:
    assert Path(folder.path, "lines").read_text() == Path(file.path).read_text()
    Path("tree/sub").mkdir(parents=True)
    for name, content in TREE.items():
        Path("tree", name).write_bytes(content)
    tree = await Dir.from_local("tree")
    doubled = DataFrame.wrap_df(await frame.open(pd.DataFrame).all() * 2)
    return file, tree, doubled, Box(file, tree, frame), file.path


@env.task
async def take(box: Box) -> bool:
    return all(Path(path).exists() for path in (box.file.path, box.folder.path, box.frame.uri))


def outputs(task, *inputs):
    run = flyte.run(task, *inputs)
    run.wait(quiet=True)
    run.raise_for_status()
    return run.outputs()


def read_tree(root):
    return {str(path.relative_to(root)): path.read_bytes() for path in Path(root).rglob("*") if path.is_file()}


async def read_async(file, tree):
    async with file.open("rb") as opened:
        assert (await opened.read(4), await opened.read()) == (b"one\n", b"two\n")
    assert Path(await file.download("async/")).read_text() == "one\ntwo\n"
    assert len([each async for each in tree.walk()]) == len(TREE)
    assert read_tree(await tree.download()) == TREE
    assert await tree.get_file("none") is None
    assert await (await tree.get_file("empty")).exists()


def main():
    from pytest import raises

    flyte.init_from_config(sys.argv[1], root_dir=Path(__file__).parent)
    Path("given").mkdir()
    Path("given/lines").write_text("one\ntwo\n")
    given = DataFrame.from_local_sync(pd.DataFrame({"n": [1, 2]}))
    file, tree, frame, box, path = outputs(
        make, File.from_local_sync("given/lines"), Dir.from_local_sync("given"), given
    )
    assert path.startswith("/") and not Path(path).exists()
    assert outputs(take, Box(box.file, box.folder, frame))[0] is True
    if "--without-plugin" in sys.argv:
        for read in (tree.list_files_sync, tree.download_sync, box.folder.list_files_sync, file.download_sync):
            with raises(ValueError, match="wingbeat"):
                read()
        return

    assert Path(box.file.download_sync()).read_text() == "one\ntwo\n"
    with file.open_sync("r") as opened:
        assert list(opened) == ["one\n", "two\n"]
    with tree.get_file_sync("sub/large").open_sync() as opened:
        opened.seek(-2, 2)
        assert opened.read() == b"\xfe\xff"
    assert {Path(each.download_sync()).read_bytes() for each in box.folder.walk_sync()} == set(TREE.values())
    Path("existing").mkdir()
    assert read_tree(tree.download_sync("existing")) == TREE
    assert list(frame.open(pd.DataFrame).all_sync().n) == [2, 4]
    assert box.frame.open(pa.Table).all_sync()["n"].to_pylist() == [1, 2]
    asyncio.run(read_async(file, tree))
    missing = Dir(path=tree.path + "/pruned")
    for read in (missing.list_files_sync, lambda: asyncio.run(missing.list_files())):
        with raises(FileNotFoundError, match="missing from storage"):
            read()


if __name__ == "__main__":
    main()
    print("all checked")
