"""Children that are cancelled by their parent, while others go on."""

import asyncio

import flyte
import flyte.errors

env = flyte.TaskEnvironment(name="cancelling", resources=flyte.Resources(cpu="10m"))
FOREVER = 86400.0
"""These runs are submitted long before their tests abort them."""


@env.task
async def sleeper(seconds: float) -> str:
    await asyncio.sleep(seconds)
    return f"slept {seconds}"


@env.task
async def quick(x: int) -> int:
    return x + 1


@env.task
async def main() -> list[str]:
    slow = asyncio.create_task(sleeper(FOREVER))
    first = await quick(1)
    slow.cancel()
    seen = []
    try:
        await slow
    except asyncio.CancelledError:
        seen.append("cancelled")
    return [*seen, str(first), str(await quick(2))]


@env.task(retries=1)
async def again() -> list[str]:
    """Fails once, after it has cancelled a child."""
    seen = await main.func()
    if flyte.ctx().attempt_number == 0:
        raise RuntimeError("once more")
    return seen


@env.task
async def sleeping_tree(n: int = 2) -> list[str]:
    return list(await asyncio.gather(*(sleeper(FOREVER + i) for i in range(n))))


@env.task
async def resigned() -> str:
    """Goes on without its child."""
    try:
        return await sleeper(FOREVER)
    except flyte.errors.ActionAbortedError:
        return "without it"
