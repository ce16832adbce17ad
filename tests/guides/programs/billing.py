"""`invoice` has a bug, which a test fixes in its copy of this file."""

import flyte

env = flyte.TaskEnvironment(name="billing", resources=flyte.Resources(cpu=("50m", 1), memory="400Mi"))


@env.task
async def usage(days: int) -> int:
    return days * 4


@env.task
async def invoice(units: int) -> int:
    return units * {"eur": 3}["EUR"]


@env.task
async def main(days: int = 5) -> int:
    return await invoice(await usage(days))
