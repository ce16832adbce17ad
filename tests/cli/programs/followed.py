"""Runs for `wingbeat run` to follow."""

import asyncio
import os
import sys
from pathlib import Path

import flyte

print("imported")
os.write(1, b"imported below Python\n")

env = flyte.TaskEnvironment(name="followed", resources=flyte.Resources(cpu="100m"))
patient = flyte.TaskEnvironment(name="patient", env_vars={"WINGBEAT_SUSPEND_AFTER": "1s"})
PRICES = {"Rome": 1}


def price(city: str) -> int:
    return PRICES[city]


@env.task(retries=1)
async def clean(city: str) -> int:
    print(f"[bold]{city}[/nothing] \x1b[2J\x1b]0;title\x07in attempt {flyte.ctx().attempt_number}")
    return price(city)


@env.task
async def total(cities: list[str], note: str = "") -> dict[str, list[int]]:
    prices = [await clean(city) for city in cities]
    return {"prices": prices, "range": list(range(150))}


async def until_exists(path: Path) -> None:
    while not path.exists():
        await asyncio.sleep(0.05)


@env.task
async def count(folder: str, name: str) -> int:
    """Prints 10 lines before each of the files `1`, `2` and `3` exists."""
    for part in (1, 2, 3):
        for number in range(10):
            print(f"{name} {part}.{number}")
        Path(folder, f"{name}-{part}").touch()
        await until_exists(Path(folder, str(part)))
    print("no line feed", end="")
    return 1


@env.task
async def counters(folder: str) -> int:
    return sum(await asyncio.gather(count(folder, "a"), count(folder, "b")))


@env.task
async def shard(folder: str, number: int) -> int:
    print(f"shard {number} " + "wide " * 20 * (number == 0))
    if number == 3:
        sys.stdout.write("10%\r50%")
        sys.stdout.flush()
        await until_exists(Path(folder, "go"))
    return number


@env.task
async def shards(folder: str) -> int:
    return sum(await asyncio.gather(*(shard(folder, number) for number in range(4))))


@patient.task
async def approve() -> bool:
    condition = await flyte.new_condition.aio("approve", prompt="Ship it?", data_type=bool)
    answer = await condition.wait.aio()
    print(f"answered {answer}")
    return answer
