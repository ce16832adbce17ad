import os
from datetime import datetime

import flyte

env = flyte.TaskEnvironment("work")
nightly = flyte.Trigger("nightly", flyte.Cron("0 6 1 1 *"), inputs={"day": flyte.TriggerTime})


@env.task
def double(n: int) -> int:
    return 2 * n


@env.task
def invert(n: int) -> float:
    return 1 / n


@env.task
def main(n: int) -> float:
    return invert(double(n))


@env.task(triggers=nightly)
def report(day: datetime) -> str:
    return f"{day.year} {os.environ.get('STAGE')}"
