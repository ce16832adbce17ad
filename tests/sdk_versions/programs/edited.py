"""Fails in its last step. The test edits copies of this file, and recovers the run with them."""

import flyte

env = flyte.TaskEnvironment(name="edited")
RATE = 2


def scale(i: int) -> int:
    return i * RATE


@flyte.trace
async def unit() -> int:
    return scale(1)


@env.task
async def leaf(i: int) -> int:
    return scale(i)


@env.task
async def stage() -> int:
    return sum([await leaf(i) for i in (1, 2, 3)])


@env.task
async def report(total: int, broken: bool) -> int:
    if broken:
        raise ValueError("a bug in the last step")
    return total


@env.task
async def main(broken: bool = True) -> int:
    assert await unit() == scale(1), "the trace has the result of other code"
    return await report(await stage(), broken)
