"""A wide run, and schedules that together tick every ten seconds."""

import asyncio
import datetime as dt

import flyte

env = flyte.TaskEnvironment("flock", image=flyte.Image.from_base("flock:1"))
STARTS = [dt.datetime(2020, 1, 1, second=second, tzinfo=dt.UTC) for second in range(0, 60, 10)]


@env.task(triggers=[flyte.Trigger(f"at{start.second}", flyte.FixedRate(1, start)) for start in STARTS])
async def tick() -> None:
    pass


@env.task
async def leaf(index: int) -> None:
    pass


@env.task
async def main(count: int) -> int:
    print("taking off")
    slots = asyncio.Semaphore(50)

    async def one(index: int) -> None:
        async with slots:
            await leaf(index)

    return len(await asyncio.gather(*map(one, range(count))))
