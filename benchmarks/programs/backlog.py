"""`main` calls `n` children that never end. `single` is a whole run, in a warm worker."""

import asyncio

import flyte

warm = flyte.TaskEnvironment("warm", reusable=flyte.ReusePolicy(replicas=1, concurrency=32, idle_ttl=600))
env = flyte.TaskEnvironment("backlog", depends_on=[warm])


@env.task
async def nap(i: int) -> None:
    await asyncio.sleep(100_000)


@env.task
async def main(n: int) -> None:
    await asyncio.gather(*map(nap, range(n)))


@warm.task
async def single(i: int) -> int:
    return i + 1
