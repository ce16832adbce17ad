"""A pipeline with a bug in its last step, whose parent stores each input again. Tests copy and edit it."""

import logging
import pathlib
from dataclasses import dataclass

import flyte
import pandas as pd
from flyte.io import Dir, File

log = logging.getLogger(__name__)
env = flyte.TaskEnvironment("continued_frames")


@dataclass
class Notes:
    file: File


@env.task
async def load(rows: Dir) -> pd.DataFrame:
    text = (pathlib.Path(await rows.download()) / "rows.txt").read_text()
    return pd.DataFrame({"x": [int(word) for word in text.split()]})


@env.task
async def clean(frame: pd.DataFrame, notes: Notes) -> pd.DataFrame:
    log.info("cleaning %d rows", len(frame))
    return frame[frame.x > 0]


@env.task
async def report(frame: pd.DataFrame) -> int:
    return int(frame.y.sum())


@env.task
async def main(rows: Dir) -> int:
    pathlib.Path("notes.txt").write_text("the same in every run")
    return await report(await clean(await load(rows), Notes(await File.from_local("notes.txt"))))


if __name__ == "__main__":
    flyte.init_from_config()
    print(flyte.run(main, Dir.from_local_sync("rows")).url)
