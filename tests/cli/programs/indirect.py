"""Failures whose own traceback is not the last one in the log, or is only in their caller's."""

import subprocess
import sys

import flyte

env = flyte.TaskEnvironment("indirect")


@env.task
def convert() -> None:
    done = subprocess.run([sys.executable, "-c", "1 / 0"], capture_output=True, text=True)
    raise RuntimeError(f"the converter failed:\n{done.stderr}")


@flyte.trace
async def look_up(key: int) -> int:
    return {}[key]


@env.task
async def traced() -> int:
    return await look_up(3)
