"""`chain` takes `n` steps, and writes how long they took to `path`. The `*_run` tasks take one."""

import asyncio
import json
import pathlib
import time
from collections.abc import Awaitable, Callable

import flyte
from accounts import Account, book

warm = flyte.TaskEnvironment("links", reusable=flyte.ReusePolicy(replicas=1, concurrency=10, idle_ttl=600))
env = flyte.TaskEnvironment("chain", depends_on=[warm])


@warm.task
async def reusable(account: Account) -> Account:
    return book(account)


@env.task
async def isolated(account: Account) -> Account:
    return book(account)


@flyte.trace
async def trace(account: Account) -> Account:
    return book(account)


STEPS: dict[str, Callable[[Account], Awaitable[Account]]] = {"reusable": reusable, "isolated": isolated, "trace": trace}


@env.task
async def chain(kind: str, n: int, path: str) -> int:
    """With the kind `fan-out`, the steps are reusable and start at once."""
    step = STEPS.get(kind, reusable)
    await step(Account(owner="unmeasured"))
    begin = time.monotonic()
    if kind == "fan-out":
        accounts = await asyncio.gather(*(step(Account(cents=each)) for each in range(n)))
    else:
        accounts = [Account()]
        for _ in range(n):
            accounts[0] = await step(accounts[0])
    seconds, value = time.monotonic() - begin, sum(each.bookings for each in accounts)
    pathlib.Path(path).write_text(json.dumps({"seconds": seconds, "value": value}))
    return value


@env.task
async def isolated_run() -> Account:
    return await isolated(Account())


@warm.task
async def reusable_run() -> Account:
    return await reusable(Account())
