"""Parents whose calls the server refuses."""

import flyte

env = flyte.TaskEnvironment("refused_children")


@env.task
async def leaf() -> None: ...


@env.task
async def long_queue() -> None:
    await leaf.override(queue="a/" * 20_000)()


@env.task
async def long_condition() -> None:
    await (await flyte.new_condition.aio("a" * 501)).wait.aio()
