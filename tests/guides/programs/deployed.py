import os

import flyte

env = flyte.TaskEnvironment(
    name="deployed",
    resources=flyte.Resources(cpu=("50m", 1), memory="400Mi"),
    secrets=flyte.Secret("token", as_env_var="TOKEN"),
)


@env.task(triggers=flyte.Trigger("leap-day", flyte.Cron("0 0 29 2 *")))
async def token_length() -> int:
    return len(os.environ["TOKEN"])
