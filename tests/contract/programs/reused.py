"""test_continue.py copies and edits this. Each execution of a task returns another token."""

import asyncio
import os
import uuid

import flyte
from flyte.io import File

MODE = {name: os.environ.get(name, "") for name in ("CONTRACT_REUSABLE", "CONTRACT_IMAGE")}
OPTIONS = {
    "image": flyte.Image.from_base(MODE["CONTRACT_IMAGE"]) if MODE["CONTRACT_IMAGE"] else "auto",
    "resources": flyte.Resources(cpu="100m", memory="400Mi"),
    "env_vars": MODE,
}
POOL = flyte.ReusePolicy(replicas=1, concurrency=4, idle_ttl=30) if MODE["CONTRACT_REUSABLE"] else None
env = flyte.TaskEnvironment("reused", reusable=POOL, **OPTIONS)
parents = flyte.TaskEnvironment("reused_parents", depends_on=[env], **OPTIONS)


def rate() -> int:
    return 3


@env.task(cache="auto")
async def price() -> str:
    return f"{rate()} {uuid.uuid4()}"


@env.task
async def load() -> None:
    print("old rows")


@env.task
async def token(name: str) -> str:
    return f"{name} {uuid.uuid4()}"


async def load_and_sum() -> str:
    await load()
    return await token("sum")


async def audit() -> str:
    return await token(await token("audit"))


@parents.task
async def branches() -> list[str]:
    return list(await asyncio.gather(load_and_sum(), audit()))


@parents.task
async def bill() -> str:
    return await price()


@env.task(cache="auto")
async def read_once(file: File) -> str:
    async with file.open("rb") as stream:
        return f"{bytes(await stream.read()).decode()} {uuid.uuid4()}"


@parents.task
async def stores_again() -> list[str]:
    results = []
    for content in (b"same", b"same", b"else"):
        async with (file := File.new_remote("rows.csv")).open("wb") as stream:
            await stream.write(content)
        results.append(await read_once(file))
    return results
