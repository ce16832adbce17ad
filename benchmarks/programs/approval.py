"""A task that waits for an approval, unless the amount is small."""

import flyte

env = flyte.TaskEnvironment("approval", env_vars={"WINGBEAT_SUSPEND_AFTER": "0s"})


@env.task
async def pay(amount: int) -> int:
    if amount > 100:
        approval = await flyte.new_condition.aio("approve", data_type=bool)
        if not await approval.wait.aio():
            raise ValueError("rejected")
    return amount
