"""Small runs: a parent with traces, and children in a reusable environment. Each task prints a line."""

import asyncio

import flyte

warm = flyte.TaskEnvironment("warm", reusable=flyte.ReusePolicy(replicas=1, concurrency=200, idle_ttl=600))
env = flyte.TaskEnvironment("small", depends_on=[warm])


@warm.task
async def child(i: int) -> int:
    print("child", i)
    return i


@flyte.trace
async def step(i: int) -> int:
    return i


async def fan_out(first: int, children: int) -> int:
    print("parent", first)
    return sum(await asyncio.gather(*((step if i % 2 else child)(first + i) for i in range(children))))


@env.task
async def main(first: int, children: int) -> int:
    return await fan_out(first, children)


@warm.task
async def warm_main(first: int, children: int) -> int:
    return await fan_out(first, children)
