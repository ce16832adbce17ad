"""A reusable task in the queue `api`, whose worker takes long to import it, as with a model."""

import asyncio
import os
import time

import flyte

time.sleep(float(os.environ.get("IMPORT_SECONDS", "0")))
IMPORTED = time.time()

policy = flyte.ReusePolicy(replicas=1, concurrency=20)
model = flyte.TaskEnvironment("model", reusable=policy, env_vars={"IMPORT_SECONDS": "5"})
driver = flyte.TaskEnvironment("driver", depends_on=[model])


@model.task(queue="api")
async def call(number: int) -> float:
    """The seconds from the end of the import to the start of this code."""
    return time.time() - IMPORTED


@driver.task
async def main(count: int) -> list[float]:
    return sorted(await asyncio.gather(*map(call, range(count))))
