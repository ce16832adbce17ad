import hashlib
import os
import pathlib
import time

import flyte
from flyte.extras import ContainerTask
from flyte.io import File

small = flyte.Resources(cpu=("50m", 1), memory="600Mi")
count = ContainerTask(
    "count",
    flyte.Image.from_debian_base(),
    ["sh", "-c", "wc -c < /var/inputs/file > /var/outputs/size"],
    inputs={"file": File},
    outputs={"size": int},
    resources=small,
)
env = flyte.TaskEnvironment("transfers", resources=small, depends_on=[flyte.TaskEnvironment.from_task("raw", count)])


@env.task
async def echo(file: File) -> str:
    return pathlib.Path(await file.download()).read_text()


@env.task
async def in_container() -> int:
    pathlib.Path("note").write_text("seven b")
    return await count(file=await File.from_local("note"))


@env.task
async def keep_copying(until: str) -> int:
    """Uploads in parts and downloads, until that object exists."""
    rounds = 0
    while not await File.from_existing_remote(until).exists():
        pathlib.Path("large").write_bytes(content := os.urandom(1 << 20) * 22)
        copy = pathlib.Path(await (await File.from_local("large")).download())
        assert hashlib.md5(copy.read_bytes()).digest() == hashlib.md5(content).digest()
        copy.unlink()
        print("copied", rounds := rounds + 1)
        time.sleep(1)
    return rounds
