"""Tasks to run on an SDK whose internals have changed."""

import flyte

env = flyte.TaskEnvironment("unfit")
warm = flyte.TaskEnvironment("unfit_warm", reusable=flyte.ReusePolicy(replicas=1, idle_ttl=30))


@env.task(retries=2)
async def plain() -> int:
    return 1


@warm.task
async def reused() -> int:
    return 1


@flyte.TaskEnvironment("unfit_secret", secrets=[flyte.Secret("unfit", as_env_var="UNFIT")]).task
async def secretive() -> int:
    return 1
