"""Tasks that an installation must run: a workflow, and one that exceeds its timeout."""

import os
import pathlib
import time

import flyte

env = flyte.TaskEnvironment(name="flow")


@env.task
def square(x: int) -> int:
    return x * x


@env.task
def main(n: int) -> int:
    return sum(flyte.map(square, range(n)))


@env.task(timeout=5)
def overdue(pid_file: str) -> None:
    pathlib.Path(pid_file).write_text(str(os.getpid()))
    time.sleep(600)
