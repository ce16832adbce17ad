"""A task that waits for another run in its own queue."""

import flyte

env = flyte.TaskEnvironment(name="waits")


@env.task
async def double(n: int) -> int:
    return 2 * n


@env.task
async def main(n: int) -> int:
    run = await flyte.with_runcontext(queue="gpu").run.aio(double, n=n)
    await run.wait.aio()
    return (await run.outputs.aio())[0]
