"""A task that leaves what a runaway recursive copy would."""

import os
import tempfile
from pathlib import Path

import flyte

env = flyte.TaskEnvironment(name="nesting")


@env.task
def nest(depth: int) -> int:
    work = os.open(".", os.O_RDONLY)
    for top in (".", tempfile.gettempdir()):
        os.chdir(top)
        for _ in range(depth):
            Path("d").mkdir()
            os.chdir("d")
        os.fchdir(work)
    return depth
