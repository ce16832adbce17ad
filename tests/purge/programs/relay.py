"""A cached parent waits, and then passes on its child's folder."""

import tempfile
import time
from pathlib import Path

import flyte
from flyte.io import Dir

env = flyte.TaskEnvironment("relay")


@env.task(cache="auto")
async def child() -> Dir:
    folder = Path(tempfile.mkdtemp())
    for name in "abc":
        (folder / name).write_text(name)
    return await Dir.from_local(folder)


@env.task(cache="auto")
async def parent(signals: str) -> Dir:
    folder = await child()
    Path(signals, "folder").write_text(folder.path)
    while not Path(signals, "go").exists():
        time.sleep(0.05)
    return folder


@env.task
async def main(signals: str) -> int:
    return len([file async for file in (await parent(signals)).walk()])
