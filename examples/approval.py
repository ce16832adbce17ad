"""A task that waits for a person without holding a process. See docs/tasks/suspension.md."""

import flyte

env = flyte.TaskEnvironment("release", env_vars={"WINGBEAT_SUSPEND_AFTER": "5s"})


@env.task
async def release() -> str:
    approval = await flyte.new_condition.aio("approve", prompt="Ship it?", data_type=bool)
    return "shipped" if await approval.wait.aio() else "rejected"
