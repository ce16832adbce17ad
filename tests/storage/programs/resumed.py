"""A task that fails after saving a checkpoint, and finishes from it."""

import flyte
from flyte.io import File

env = flyte.TaskEnvironment(name="resumed")


@env.task(retries=1)
async def main(letter: File) -> str:
    checkpoint = flyte.ctx().checkpoint
    if (previous := await checkpoint.load()) and previous.is_file():
        print(f"resumed from {previous.read_text()}")
        return previous.read_text()
    async with letter.open("rb") as handle:
        await checkpoint.save(bytes(await handle.read()).upper())
    raise RuntimeError("stopped after the checkpoint")
