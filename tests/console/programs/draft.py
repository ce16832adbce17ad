"""A parent whose retry makes another call."""

import flyte

env = flyte.TaskEnvironment("draft")


@env.task
async def publish(name: str) -> str:
    return name


@env.task(retries=1)
async def main() -> str:
    name = await publish(f"<b>draft-{flyte.ctx().attempt_number}</b>")
    if flyte.ctx().attempt_number == 0:
        raise ConnectionError("the service is busy")
    return name
