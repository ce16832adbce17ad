"""Stores and downloads a large file and a folder of small ones, and records how long each step took."""

import json
import os
import pathlib
import resource
import time

import flyte
from flyte.io import Dir, File

env = flyte.TaskEnvironment(name="stored")


@env.task
async def transfer(source: str, path: str) -> int:
    seconds = []

    async def timed(step, *arguments):
        os.sync()
        begin = time.monotonic()
        result = await step(*arguments)
        seconds.append(time.monotonic() - begin)
        return result

    before = resource.getrusage(resource.RUSAGE_SELF).ru_maxrss
    for kind, name in ((File, "large"), (Dir, "small")):
        stored = await timed(kind.from_local, f"{source}/{name}")
        await timed(stored.download)
    growth = (resource.getrusage(resource.RUSAGE_SELF).ru_maxrss - before) / 1024
    pathlib.Path(path).write_text(json.dumps({"seconds": seconds, "growth": growth}))
    return 0
