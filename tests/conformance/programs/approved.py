"""Workflows with an approval. Tests copy and edit this."""

import asyncio
import uuid
from pathlib import Path

import flyte
import flyte.remote
from flyte.io import File

env = flyte.TaskEnvironment("approved")
FEE = 0
EPOCHS = 1


async def question(name: str = "approve", description: str = ""):
    return await flyte.new_condition.aio(name, prompt="Go on?", description=description, data_type=bool)


async def ask(name: str = "approve", description: str = "") -> bool:
    return await (await question(name, description)).wait.aio()


@env.task
async def pay(amount: int) -> str:
    return f"paid {amount + FEE}"


@env.task
async def review() -> bool:
    return await ask()


@env.task
async def train() -> File:
    Path("model.txt").write_text(f"{EPOCHS} {uuid.uuid4()}")
    return await File.from_local("model.txt")


@flyte.trace
async def lookup() -> str | None:
    return None


@env.task
async def described(amount: int) -> str:
    return await pay(amount) if await ask(description=f"{amount} EUR") else "rejected"


@env.task
async def undescribed(amount: int) -> str:
    return await pay(amount) if await ask() else "rejected"


@env.task
async def delegated(amount: int) -> str:
    return await pay(amount) if await review() else "rejected"


@env.task
async def trained() -> list[str]:
    model = await train()
    await ask()
    return [model.path, await pay(1)]


@env.task
async def trained_and_delegated() -> list[str]:
    model = await train()
    await review()
    return [model.path, await pay(1)]


@env.task
async def asked_first() -> list[str]:
    condition = await question()
    model = await train()
    await condition.wait.aio()
    return [model.path, await pay(1)]


@env.task
async def side_by_side() -> list[str]:
    model, _ = await asyncio.gather(train(), review())
    return [model.path]


@env.task
async def deployed() -> None:
    await flyte.remote.Task.get("approved.train", auto_version="latest")()
    await ask()


@env.task
async def started() -> None:
    await (await flyte.run.aio(train)).wait.aio(quiet=True)
    await ask()


@env.task
async def traced() -> None:
    await lookup()
    await ask()


@env.task
async def interrupted(flag: str) -> None:
    await train()
    if Path(flag).exists():
        raise RuntimeError("on purpose")
    await ask()
