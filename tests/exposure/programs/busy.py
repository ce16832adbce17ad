"""One of each kind of task. Each says that it is busy, and then stays so."""

import os
import tempfile
import time
from pathlib import Path

import flyte
from flyte.io import File

secrets = [flyte.Secret("password", as_env_var="PASSWORD"), flyte.Secret("password", mount=Path("/etc/flyte/secrets"))]
plain = flyte.TaskEnvironment("plain", secrets=secrets)
pool = flyte.TaskEnvironment("pool", reusable=flyte.ReusePolicy(replicas=1, idle_ttl=3600), secrets=secrets[:1])
env = flyte.TaskEnvironment("parent", depends_on=[plain, pool])


def stay() -> None:
    with tempfile.NamedTemporaryFile("w", delete=False) as scratch:
        scratch.write("scratch")
    print("I am busy", flush=True)
    time.sleep(3600)


@plain.task(cache="auto")
async def salaries() -> File:
    Path("salaries.csv").write_text(os.environ["PASSWORD"])
    return await File.from_local("salaries.csv")


@pool.task
async def reused() -> int:
    return os.getpid()


@env.task
async def main() -> None:
    await (await salaries()).download()
    await reused()
    stay()
