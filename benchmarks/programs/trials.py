"""Reusable tasks with the inputs and outputs of an experiment, called in a chain and in a map."""

import pathlib
import random
import time
from dataclasses import dataclass

import flyte

pool = flyte.TaskEnvironment("pool", reusable=flyte.ReusePolicy(replicas=2, concurrency=8, idle_ttl=600))
top = flyte.TaskEnvironment("top", depends_on=[pool])


@dataclass
class Config:
    seed: int
    lr: float
    model: str
    epochs: int = 3


@dataclass
class Scores:
    loss: float
    accuracy: float


def configs(n: int) -> list[Config]:
    return [Config(seed, 10 ** random.uniform(-5, -1), random.choice(["cnn", "mlp"])) for seed in range(n)]


@pool.task
async def few(config: Config) -> Scores:
    return Scores(random.random(), random.random())


@pool.task
async def many(config: Config) -> Scores:
    return Scores(random.random(), random.random())


@pool.task
async def step(config: Config) -> Scores:
    return Scores(random.random(), random.random())


@top.task
async def sweep(which: str, n: int) -> int:
    return len([each async for each in flyte.map.aio({"few": few, "many": many}[which], configs(n), concurrency=200)])


@top.task
async def chain(n: int, path: str) -> None:
    await step(Config(0, 0.1, "cnn"))
    begin = time.monotonic()
    for config in configs(n - 1):
        await step(config)
    pathlib.Path(path).write_text(str((time.monotonic() - begin) / (n - 1) * 1000))
