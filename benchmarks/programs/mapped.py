"""A map of empty reusable tasks, and a last task that the benchmark edits."""

import flyte

pool = flyte.TaskEnvironment("pool", reusable=flyte.ReusePolicy(replicas=2, concurrency=8, idle_ttl=300))
top = flyte.TaskEnvironment("top", depends_on=[pool])


@pool.task
async def item(i: int) -> int:
    return i


@top.task
async def last(total: int) -> str:
    return f"edition 0: {total}"


@top.task
async def main(n: int) -> str:
    return await last(sum([each async for each in flyte.map.aio(item, range(n))]))
