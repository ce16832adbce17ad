"""A reusable environment whose process cannot start."""

import os

import flyte

env = flyte.TaskEnvironment(
    "unfit", reusable=flyte.ReusePolicy(replicas=1), env_vars={"PYTHONPATH": os.environ.get("UNFIT_PATH", "")}
)


@env.task
async def never() -> None:
    pass
