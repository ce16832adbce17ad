"""An experiment: a training task, called alone and by a sweep."""

import asyncio
import math
from dataclasses import dataclass

import flyte
import pydantic

env = flyte.TaskEnvironment("tune")
PENALTY = 0.5


@dataclass
class Config:
    lr: float = 0.1
    model: str = "cnn"
    epochs: int = 3


class Scores(pydantic.BaseModel):
    loss: float
    note: str


@env.task
async def train(config: Config) -> Scores:
    if config.lr > 1:
        raise ValueError("diverged")
    loss = abs(math.log10(config.lr) + 2) + PENALTY
    return Scores(loss=round(loss, 4), note=f"=1+{config.model}")


@env.task
async def sweep(rates: list[float]) -> float:
    scores = await asyncio.gather(*(train(Config(lr, "mlp")) for lr in rates), return_exceptions=True)
    return min(each.loss for each in scores if isinstance(each, Scores))
