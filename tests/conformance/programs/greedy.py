"""A child that exceeds its memory limit, in a parent that does not catch the error."""

import flyte

env = flyte.TaskEnvironment("greedy", resources=flyte.Resources(cpu="100m", memory="400Mi"))


@env.task
async def allocate() -> int:
    print("allocating", flush=True)
    return len(b"x" * 2**30)


@env.task
async def main() -> int:
    return await allocate()
