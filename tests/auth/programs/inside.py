import asyncio
import json
import os
from pathlib import Path

import flyte

pool = flyte.TaskEnvironment("pool", reusable=flyte.ReusePolicy(replicas=1, concurrency=2))
env = flyte.TaskEnvironment("inside", depends_on=[pool])


@pool.task
async def leaf() -> int:
    return 20


@pool.task
async def branch() -> int:
    return await leaf() + 1


@env.task
async def main(folder: str, data: str = "/") -> int:
    """Reports its endpoint and what it sees of the data folder, then waits for the file `go`."""
    print("endpoint:", os.environ["_U_EP_OVERRIDE"])
    report = {"endpoint": os.environ["_U_EP_OVERRIDE"], "sees": [path.name for path in Path(data).iterdir()]}
    Path(folder, "partial").write_text(json.dumps(report))
    Path(folder, "partial").rename(Path(folder, "report"))
    while not Path(folder, "go").exists():
        await asyncio.sleep(0.05)
    return 2 * await branch()


@env.task(cache="auto")
async def cached() -> str:
    return os.environ["FLYTE_INTERNAL_EXECUTION_PROJECT"]
