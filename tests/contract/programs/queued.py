"""A deployed task with a queue whose limit is 1, and the ways to start it. See limits.py for CONTRACT_REUSABLE."""

import asyncio
import os
import time

import flyte
from flyte.remote import Task, Trigger

MODE = {"CONTRACT_REUSABLE": os.environ.get("CONTRACT_REUSABLE", "")}
POLICY = flyte.ReusePolicy(replicas=1, concurrency=8, idle_ttl=30) if MODE["CONTRACT_REUSABLE"] else None
SMALL = flyte.Resources(cpu="100m", memory=("200Mi", "400Mi"))
Span = list[float]

device = flyte.TaskEnvironment("device", resources=SMALL, env_vars=MODE, reusable=POLICY)
starter = flyte.TaskEnvironment("starter", resources=SMALL, env_vars=MODE, reusable=POLICY, depends_on=[device])
YEARLY = flyte.Trigger("yearly", flyte.Cron("0 0 1 1 *"), auto_activate=False)


@device.task(queue="one", triggers=YEARLY)
async def exclusive(number: int = 0) -> Span:
    began = time.time()
    await asyncio.sleep(2)
    return [began, time.time()]


@device.task
async def plain(number: int) -> Span:
    return await exclusive.func(number)


def deployed(name):
    return Task.get(f"device.{name}", auto_version="latest")


async def result(starting) -> Span:
    run = await starting
    await run.wait.aio(quiet=True)
    return (await run.outputs.aio())[0]


@starter.task
async def calls() -> list[Span]:
    overridden = await deployed("plain").override.aio(queue="one")
    twice = await overridden.override.aio(short_name="twice")
    tasks = deployed("exclusive"), deployed("exclusive"), overridden, twice
    return list(await asyncio.gather(*(task(number=number) for number, task in enumerate(tasks))))


@starter.task
async def runs() -> list[Span]:
    trigger = await Trigger.get.aio(name="yearly", task_name="device.exclusive")
    starts = (
        flyte.run.aio(deployed("exclusive"), number=0),
        flyte.run.aio(await deployed("plain").override.aio(queue="one"), number=1),
        flyte.with_runcontext(queue="low").run.aio(deployed("exclusive"), number=2),
        flyte.run.aio(trigger),
    )
    return list(await asyncio.gather(*map(result, starts)))
