"""Flow runs of one task each, called in one process and recorded by Prefect's server. `peer_prefect_runs.py runs N`."""

import asyncio
import json
import sys
import time

import prefect
from prefect import flow, task

CLIENTS = 4


@task(persist_result=True)
async def step(i: int) -> int:
    return i + 1


@flow(persist_result=True)
async def parent(i: int) -> int:
    return await step(i)


async def measure(count: int) -> float:
    slots = asyncio.Semaphore(CLIENTS)

    async def run(i: int) -> None:
        async with slots:
            assert await parent(i) == i + 1

    await run(-1)
    begin = time.monotonic()
    await asyncio.gather(*map(run, range(count)))
    return time.monotonic() - begin


if __name__ == "__main__":
    print("RESULT " + json.dumps({"seconds": asyncio.run(measure(int(sys.argv[2]))), "version": prefect.__version__}))
