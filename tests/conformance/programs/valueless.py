"""Traces, a child and a condition that leave no outputs, in a task that is launched again."""

import pathlib
from collections.abc import AsyncIterator, Iterator

import flyte

env = flyte.TaskEnvironment(name="valueless")
LOG = pathlib.Path(".cache/ran")
"""In the folder of the launch. A variable or a file elsewhere would be an effect, for which a recovery runs a trace."""


def ran(name: str) -> None:
    with LOG.open("a") as file:
        print(name, file=file)


@flyte.trace
async def notify() -> None:
    ran("notify")


@flyte.trace
def synchronous() -> None:
    ran("synchronous")


@flyte.trace
async def unannotated(value: int | None):
    ran("unannotated")
    return value


@flyte.trace
async def optional() -> int | None:
    ran("optional")


@flyte.trace
async def raises() -> None:
    ran("raises")
    raise KeyError("caught")


@flyte.trace
async def raises_for_value() -> int:
    ran("raises_for_value")
    raise KeyError("caught")


@flyte.trace
def generator() -> Iterator[int]:
    ran("generator")
    yield from ()


@flyte.trace
def bare_generator():
    ran("bare_generator")
    yield from ()


@flyte.trace
async def stream() -> AsyncIterator[int]:
    ran("stream")
    for item in ():
        yield item


@flyte.trace
async def zero() -> int:
    ran("zero")
    return 0


@env.task
async def child() -> None:
    pass


async def calls() -> str:
    """Returns the traces whose bodies ran in this launch."""
    LOG.parent.mkdir(exist_ok=True)
    LOG.write_text("")
    assert [await notify(), synchronous(), await unannotated(None), await optional(), await child()] == [None] * 5
    assert [await unannotated(3), await zero()] == [3, 0]
    assert [*generator(), *bare_generator(), *[item async for item in stream()]] == []
    for failing in (raises, raises_for_value):
        try:
            await failing()
        except KeyError:
            continue
        raise AssertionError("the error was lost")
    return " ".join(LOG.read_text().split())


@env.task(retries=1)
async def retried() -> str:
    result = await calls()
    if flyte.ctx().attempt_number == 0:
        raise ConnectionError("again, please")
    return result


@env.task
async def asks(folder: str) -> str:
    result = await calls()
    condition = await flyte.new_condition.aio("go", data_type=bool)
    assert await condition.wait.aio() is False
    if not pathlib.Path(folder, "mended").exists():
        raise ConnectionError(f"ran again: [{result}]")
    return result
