"""A report for every minute."""

import asyncio
from datetime import datetime

import flyte
from stamping import stamped

VERSION = 1
env = flyte.TaskEnvironment("reports", resources=flyte.Resources(cpu="250m"))
minutely = flyte.Trigger(name="minutely", automation=flyte.Cron("* * * * *"), inputs={"due": flyte.TriggerTime})


@env.task(triggers=minutely)
async def report(due: datetime) -> tuple[int, int]:
    with stamped("report"):
        await asyncio.sleep(2)
        return int(due.timestamp()), VERSION
