"""Workflows that are interrupted, or that store files. CONTRACT_REUSABLE and CONTRACT_IMAGE are as in contract.py."""

import os
import pathlib
import random

import flyte
import pandas as pd
from flyte.io import File

MODE = {name: os.environ.get(name, "") for name in ("CONTRACT_REUSABLE", "CONTRACT_IMAGE")}


def environment(name, **options):
    return flyte.TaskEnvironment(
        name,
        image=flyte.Image.from_base(MODE["CONTRACT_IMAGE"]) if MODE["CONTRACT_IMAGE"] else "auto",
        resources=flyte.Resources(cpu="100m", memory="600Mi"),
        env_vars=MODE,
        reusable=flyte.ReusePolicy(replicas=1, idle_ttl=30) if MODE["CONTRACT_REUSABLE"] else None,
        **options,
    )


steps = environment("steps")
shipping = environment("shipping", depends_on=[steps])


@steps.task
async def extract() -> pd.DataFrame:
    print("executed")
    return pd.DataFrame({"rate": [0.1, 0.2, 0.3]})


@steps.task
async def train(frame: pd.DataFrame) -> str:
    print("executed")
    return f"model-{len(frame)}-{os.urandom(4).hex()}"


@shipping.task(retries=1)
async def ships() -> str:
    model = await train(await extract())
    print("asking")
    approval = await flyte.new_condition.aio("approval", prompt=f"Ship {model}?", data_type=bool)
    assert await approval.wait.aio()
    if flyte.ctx().attempt_number == 0:
        raise ConnectionError("the model registry is unavailable")
    return model


@steps.task
async def trials() -> list[str]:
    models = []
    for rate in ("0.1", "0.2", "0.3"):
        random.seed(42)
        pathlib.Path("model.txt").write_text(rate)
        models.append(await File.from_local("model.txt"))
    rates = []
    for model in models:
        async with model.open() as stored:
            rates.append(bytes(await stored.read()).decode())
    return rates
