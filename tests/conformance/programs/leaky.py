"""Tasks that put their secrets into exceptions."""

import os
import pathlib

import flyte

FOLDER = pathlib.Path("/etc/flyte/secrets")
env = flyte.TaskEnvironment("leaky", secrets="leaked")
warm = flyte.TaskEnvironment("leaky_warm", secrets="leaked", reusable=flyte.ReusePolicy(replicas=1, concurrency=2))
filed = flyte.TaskEnvironment("leaky_file", secrets=flyte.Secret("leaked", mount=FOLDER))


@flyte.trace
async def step() -> int:
    raise ValueError("bad " + os.environ.pop("LEAKED"))


@env.task
async def traced() -> int:
    return await step()


@warm.task
async def reused() -> None:
    raise ValueError("bad " + os.environ.pop("LEAKED"))


@filed.task
def from_file() -> None:
    raise ValueError("bad " + (FOLDER / "leaked").read_text())
