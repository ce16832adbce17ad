"""A fan-out whose tasks ask for a shared memory size, which one machine ignores, and for nothing else unusual."""

import asyncio

import flyte

roomy = flyte.TaskEnvironment(name="roomy", resources=flyte.Resources(shm="1Gi"))
env = flyte.TaskEnvironment(name="ignored_options", depends_on=[roomy])


@roomy.task(retries=1, timeout=600, cache="auto")
async def double(n: int) -> int:
    return 2 * n


@env.task
async def main() -> int:
    return sum(await asyncio.gather(*(double(n) for n in range(3))))
