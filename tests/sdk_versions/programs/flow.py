"""Tasks that pass stored values around. Each checks that it runs on the SDK version that it is given."""

import os
import tempfile
from dataclasses import dataclass
from pathlib import Path

import flyte
from flyte.io import DataFrame, Dir, File
from trees import SENT, check_async, check_sync, read_tree, write_linked_tree, write_tree

frames = flyte.TaskEnvironment(
    name="frames", image=flyte.Image.from_debian_base().with_pip_packages("pandas", "pyarrow")
)
warm = flyte.TaskEnvironment(name="warm", reusable=flyte.ReusePolicy(replicas=1, idle_ttl=30))
env = flyte.TaskEnvironment(name="flow", depends_on=[frames, warm])


@dataclass
class Box:
    file: File
    folder: Dir


@env.task
def store_sync(sdk: str) -> Box:
    assert flyte.__version__ == sdk
    with tempfile.TemporaryDirectory() as root:
        write_tree(root, {"note": "note"})
        box = Box(File.from_local_sync(f"{root}/note"), Dir.from_local_sync(write_linked_tree(root)))
    check_sync(box.file, box.folder)
    return box


@warm.task
async def store_warm(sdk: str, box: Box) -> tuple[File, Dir, int]:
    assert flyte.__version__ == sdk
    await check_async(box.file, box.folder)
    with tempfile.TemporaryDirectory() as root:
        write_tree(root, {"note": "note"})
        return await File.from_local(f"{root}/note"), await Dir.from_local(write_linked_tree(root)), os.getpid()


@frames.task
async def double(sdk: str, frame: DataFrame) -> DataFrame:
    import pandas as pd

    assert flyte.__version__ == sdk
    return DataFrame.wrap_df(await frame.open(pd.DataFrame).all() * 2)


@env.task(retries=1)
async def resume(sdk: str) -> str:
    assert flyte.__version__ == sdk
    checkpoint = flyte.ctx().checkpoint
    if previous := await checkpoint.load():
        return previous.read_text()
    await checkpoint.save(b"saved")
    raise RuntimeError("the first attempt fails")


@env.task
async def main(sdk: str, sent_file: File, sent: Dir, frame: DataFrame) -> tuple[File, Dir, Box, DataFrame]:
    assert flyte.__version__ == sdk
    assert Path(await sent_file.download()).read_text() == "top"
    assert read_tree(await sent.download()) == SENT
    box = await store_sync.aio(sdk)
    file, folder, first_pid = await store_warm(sdk, box)
    file, folder, second_pid = await store_warm(sdk, Box(file, folder))
    assert first_pid == second_pid
    await check_async(file, folder)
    assert await resume(sdk) == "saved"
    return file, folder, box, await double(sdk, frame)
