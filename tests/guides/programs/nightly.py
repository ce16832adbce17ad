import asyncio
import socket

import flyte

env = flyte.TaskEnvironment(name="nightly", resources=flyte.Resources(cpu=("50m", 1), memory="400Mi"))


@env.task
async def work(seconds: int) -> int:
    print(f"working in {socket.gethostname()}", flush=True)
    await asyncio.sleep(seconds)
    return seconds * 2


@env.task
async def main(seconds: int) -> int:
    return await work(seconds) + await work(1)


@env.task
async def reviewed() -> int:
    first = await work(1)
    approval = await flyte.new_condition.aio("approve", prompt="Go on?", data_type=bool)
    await approval.wait.aio()
    return first + await work(2)
