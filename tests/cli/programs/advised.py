"""One of each thing that a suggested command can be about."""

import sys

import flyte
import flyte.app

env = flyte.TaskEnvironment("advised")
web = flyte.app.AppEnvironment("web", command=[sys.executable, "-m", "http.server", "8080"], port=8080)


@env.task
def main(n: int = 1) -> int:
    print("counted")
    return n


@env.task(triggers=flyte.Trigger("yearly", flyte.Cron("0 0 1 1 *")))
def report() -> None: ...


@env.task
async def ask() -> bool:
    condition = await flyte.new_condition.aio("approve", prompt="Ship it?", data_type=bool)
    return await condition.wait.aio()
