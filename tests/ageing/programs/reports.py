"""A team's daily work: a cached dataset, and a report that a schedule starts."""

from datetime import UTC, datetime

import flyte
from flyte.io import File

env = flyte.TaskEnvironment("reports")
daily = flyte.Trigger("daily", flyte.Cron("0 6 * * *"), inputs={"day": flyte.TriggerTime})


@env.task(cache="auto")
async def dataset() -> File:
    file = File.new_remote()
    async with file.open("wb") as stream:
        await stream.write(f"made on {datetime.now(UTC):%F}".encode())
    return file


@env.task
async def main() -> str:
    async with (await dataset()).open("rb") as stream:
        return f"{bytes(await stream.read()).decode()}, read on {datetime.now(UTC):%F}"


@env.task(triggers=daily)
async def report(day: datetime) -> str:
    return f"{day:%F}"
