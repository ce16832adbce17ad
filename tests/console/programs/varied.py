"""Starts a run with inputs that a form could distort."""

import datetime as dt
import fractions
import sys

import flyte
import pydantic
from flyte.io import File

env = flyte.TaskEnvironment(name="varied")


class Layer(pydantic.BaseModel):
    size: int = 1
    bias: bool | None = None
    shape: tuple[int, str] = (1, "a")


@flyte.trace
async def step(number: int) -> int:
    return number


@env.task
async def main(
    steps: int,
    file: File,
    layers: list[Layer],
    present: Layer | None,
    absent: Layer | None,
    either: int | str,
    wait: dt.timedelta,
    untyped: dict,
    numbered: dict[int, str],
    pickled: fractions.Fraction,
) -> int:
    return sum([await step(number) for number in range(steps)])


if __name__ == "__main__":
    flyte.init_from_config(sys.argv[1])
    flyte.with_runcontext(name="varied").run(
        main,
        steps=0,
        file=File.from_local_sync(__file__),
        layers=[Layer(size=2**60), Layer(bias=True)],
        present=Layer(),
        absent=None,
        either="7",
        wait=dt.timedelta(hours=1),
        untyped={"a": [1.0, None], "b.c": {"d": 2**60}, "e": None},
        numbered={1: ""},
        pickled=fractions.Fraction(1, 3),
    )
