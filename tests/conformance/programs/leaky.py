"""Tasks that put their secrets into exceptions."""

import asyncio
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


undeclared = flyte.TaskEnvironment("undeclared")
passing = flyte.TaskEnvironment("passing", secrets=flyte.Secret("leaked", as_env_var="PASSED"), depends_on=[undeclared])


@undeclared.task
async def raises_in_clean_up(url: str) -> None:
    try:
        print("waiting", flush=True)
        await asyncio.sleep(600)
    finally:
        raise ConnectionError(f"cannot close {url}")


@passing.task
async def passes_on() -> None:
    await raises_in_clean_up(os.environ["PASSED"])
