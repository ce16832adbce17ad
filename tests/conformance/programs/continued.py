"""Tests copy and edit this."""

import asyncio
import random

import flyte

env = flyte.TaskEnvironment("continued")
RATE = 2


def scale(i: int) -> int:
    return i * RATE


def price(x: int) -> int:
    return x * 5


@env.task
async def leaf(i: int) -> int:
    return scale(i)


@env.task
async def draw() -> float:
    return random.random()


@env.task
async def stage() -> tuple[int, list[float]]:
    draws = [await draw(), await draw()]
    return sum(await asyncio.gather(leaf(1), leaf(2))), draws


@flyte.trace
async def ask() -> int:
    return 1000


@env.task(cache="auto")
async def bill(x: int, salt: str) -> int:
    return price(x)


@env.task
async def invoice(salt: str) -> int:
    return await bill(1, salt)


@env.task
async def month(salt: str) -> int:
    return await invoice(salt) + await bill(2, salt)


@env.task
async def main() -> tuple[int, list[float]]:
    base = await ask()
    total, draws = await stage()
    return total + base, draws
