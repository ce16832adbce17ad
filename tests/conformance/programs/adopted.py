"""Tasks that wait for the file `go`, while the test kills the server."""

import asyncio
import os
import pathlib

import flyte
from stamps import stamp

small = flyte.Resources(cpu="100m")
warm = flyte.TaskEnvironment("adopted_warm", resources=small, reusable=flyte.ReusePolicy(replicas=1))
env = flyte.TaskEnvironment("adopted", resources=small, depends_on=[warm])


async def wait(folder: str, name: str) -> str:
    pathlib.Path("mine.txt").write_text(name)
    stamp(folder, "started")
    while not pathlib.Path(folder, "go").exists():
        await asyncio.sleep(0.1)
    return pathlib.Path("mine.txt").read_text()


@env.task
async def plain(folder: str, name: str) -> str:
    return await wait(folder, name)


@warm.task
async def reused(folder: str) -> str:
    return await wait(folder, "reused")


@env.task
async def later() -> str:
    return "later"


@env.task
async def main(folder: str) -> list[str]:
    stamp(folder, "started")
    return [*await asyncio.gather(plain(folder, "plain"), reused(folder)), await later()]


@env.task
async def waits_for_run(folder: str) -> str:
    import flyte.remote._action

    flyte.remote._action._WATCH_RECONNECT_MAX_ATTEMPTS = 0  # The SDK then gives up after 4 seconds instead of 40.
    run = await flyte.run.aio(plain, folder, "other")
    stamp(folder, "started")
    await run.wait.aio(quiet=True)
    return (await run.outputs.aio())[0]


lasting = flyte.TaskEnvironment("adopted_lasting", resources=small, reusable=flyte.ReusePolicy(1, idle_ttl=600))


@lasting.task
async def region() -> str:
    return f"{os.environ.get('REGION')} {os.getpid()}"
