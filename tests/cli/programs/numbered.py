"""Parents whose earlier calls have larger inputs, so that the later ones reach the server first."""

import asyncio

import flyte
import flyte.remote

env = flyte.TaskEnvironment("numbered")
warm = flyte.TaskEnvironment("numbered_warm", reusable=flyte.ReusePolicy(replicas=1, concurrency=2), depends_on=[env])
idle = flyte.TaskEnvironment("numbered_idle", env_vars={"WINGBEAT_SUSPEND_AFTER": "0s"}, depends_on=[env])
SIZES = (3000, 300, 0)


def rows(size: int) -> list[int]:
    return list(range(size))


@env.task
async def count(number: int, items: list[int]) -> int:
    print(f"call {number}")
    if number == 6 and not items:
        raise ValueError("empty chunk")
    return len(items)


async def three(first: int) -> int:
    return sum(await asyncio.gather(*(count(first + place, rows(size)) for place, size in enumerate(SIZES))))


@env.task
async def gathered_then_mapped() -> int:
    total = await three(1)
    async for size in flyte.map.aio(count, (4, 5, 6), map(rows, SIZES), return_exceptions=False):
        total += size
    return total


@env.task(retries=1)
async def retried() -> int:
    total = await three(1)
    if flyte.ctx().attempt_number == 0:
        raise ValueError("once")
    return total + await three(11)


@idle.task
async def suspended() -> int:
    return await three(1) + await three(11)


@warm.task
async def in_worker() -> int:
    return await three(1)


@warm.task
async def twice_in_worker() -> int:
    return await in_worker() + await in_worker()


@env.task
async def deployed() -> int:
    task = flyte.remote.Task.get("numbered.count", auto_version="latest")
    return sum(await asyncio.gather(*(task(number=n, items=rows(size)) for n, size in enumerate(SIZES, 1))))
