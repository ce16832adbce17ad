"""Logs of 12 MB. A kubelet looks every 10 seconds for logs over 10 MiB, and rotates them."""

import asyncio

import flyte

env = flyte.TaskEnvironment("chatty")
pool = flyte.TaskEnvironment("chatty_pool", reusable=flyte.ReusePolicy(replicas=1, idle_ttl=30))


async def chat(pause: float, silence: float) -> None:
    for number in range(12_000):
        print(f"line {number:06d} " + "x" * 990, flush=True)
        if pause:
            await asyncio.sleep(pause * (4 if number > 10_000 else 1))
    await asyncio.sleep(silence)
    print("the end")


@env.task
async def burst() -> None:
    await chat(0, 15)


@env.task
async def evenly() -> None:
    await chat(0.002, 0)


@pool.task
async def burst_in_a_worker() -> None:
    await chat(0, 15)
