"""A schedule to backfill. Its runs for 2021 do not end."""

import asyncio
import datetime as dt

import flyte

env = flyte.TaskEnvironment("nightly")
trigger = flyte.Trigger("daily", flyte.Cron("0 6 * * *"), inputs={"day": flyte.TriggerTime}, auto_activate=False)


@env.task(triggers=trigger)
async def load(day: dt.datetime) -> None:
    await asyncio.sleep(3600 if day.year == 2021 else 0)
