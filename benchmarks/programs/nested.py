"""Two levels of fan-out, in reusable environments."""

import asyncio

import flyte

leaves = flyte.TaskEnvironment("leaves", reusable=flyte.ReusePolicy(replicas=1, concurrency=100, idle_ttl=600))
branches = flyte.TaskEnvironment(
    "branches", reusable=flyte.ReusePolicy(replicas=1, concurrency=100, idle_ttl=600), depends_on=[leaves]
)
env = flyte.TaskEnvironment("nested", depends_on=[branches])


@leaves.task
async def leaf(i: int) -> int:
    return 1


@branches.task
async def branch(i: int, size: int) -> int:
    return 1 + sum(await asyncio.gather(*map(leaf, range(size - 1))))


@env.task
async def root(width: int, size: int, at_once: int) -> int:
    """`width` branches of `size` actions each, counting the branch itself."""
    slots = asyncio.Semaphore(at_once)

    async def limited(i: int) -> int:
        async with slots:
            return await branch(i, size)

    total = sum(await asyncio.gather(*map(limited, range(width))))
    assert total == width * size
    return total
