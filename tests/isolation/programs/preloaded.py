"""Tasks that import a library that can be preloaded."""

import pathlib

import flyte
import numpy

env = flyte.TaskEnvironment("preloaded")


@env.task
def step(number: int) -> int:
    left = pathlib.Path.home() / "left"
    assert not left.exists()
    left.touch()
    return int(numpy.arange(number).sum())


@env.task
def main() -> list[int]:
    return [step(number) for number in (3, 4, 5)]
