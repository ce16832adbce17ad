import asyncio
import os
import socket
import sys

import flyte

image = flyte.Image.from_debian_base().with_pip_packages("humanize").with_env_vars({"FROM_IMAGE": "yes"})
env = flyte.TaskEnvironment("imaged", image=image, resources=flyte.Resources(cpu=1, memory="400Mi"))


@env.task
async def words(number: int) -> list[str]:
    import humanize

    return [humanize.intword(number), os.environ["FROM_IMAGE"], socket.gethostname()[:4], sys.prefix]


@env.task
async def main() -> list[list[str]]:
    return list(await asyncio.gather(words(10**6), words(10**9)))
