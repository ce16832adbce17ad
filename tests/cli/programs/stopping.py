"""Tasks with breakpoints."""

import asyncio
import os
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import flyte

env = flyte.TaskEnvironment("stopping", resources=flyte.Resources(cpu="100m"))
workers = flyte.TaskEnvironment("workers", reusable=flyte.ReusePolicy(replicas=1, concurrency=4))
private = flyte.TaskEnvironment("private", secrets=[flyte.Secret("token", as_env_var="TOKEN")])
OFFSET = 0


@env.task(retries=2)
def double(n: int) -> int:
    result = 2 * n
    breakpoint()
    print("doubled", flush=True)
    return result


@env.task
async def add(n: int) -> int:
    breakpoint()
    twice = await double.aio(n)
    return twice + n


@env.task
async def fan_out(count: int) -> list[int]:
    return list(await asyncio.gather(*(double.aio(n) for n in range(count))))


@env.task(cache="auto")
def cached(n: int) -> int:
    if Path(os.environ["STOP_FILE"]).exists():
        breakpoint()
    return n


@env.task(cache="auto")
def cached_caller(n: int) -> int:
    return cached(n)


@env.task
def above_caches(n: int) -> int:
    return cached_caller(n)


@env.task
def careless() -> str:
    try:
        breakpoint()
        return "went on"
    except Exception:
        return "fallback"


@env.task
def threaded() -> int:
    def work(n: int) -> int:
        breakpoint()
        return n

    with ThreadPoolExecutor(1) as pool:
        return pool.submit(work, 1).result()


@env.task
def old_style() -> None:
    import pdb

    pdb.set_trace()


@env.task(retries=1)
def share(total: int, parts: int) -> float:
    spare = total - 1
    return spare / parts


@env.task
async def shares() -> float:
    return await share.aio(7, 3) + await share.aio(9, 0)


@flyte.trace
async def parse(text: str) -> int:
    return int(text)


@env.task
async def traced() -> int:
    return await share.aio(7, 3) and await parse("seven")


@workers.task(cache="auto")
async def shifted(n: int, stop: bool = False) -> int:
    if stop:
        breakpoint()
    return n + OFFSET


@workers.task
async def in_worker(stop: bool = False) -> list[int]:
    return [await shifted(1, stop), await shifted(2)]


@private.task
def secretive() -> int:
    token = os.environ["TOKEN"]
    breakpoint()
    return len(token)
