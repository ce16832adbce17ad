"""The fan-out of `fanout.py`."""

import asyncio
import json
import os
import pathlib
import time

import flyte

env = flyte.TaskEnvironment(name="fan")


def cpu(pids: str) -> float:
    """CPU seconds of all these processes."""
    ticks = 0
    for pid in filter(None, pids.split(",")):
        fields = pathlib.Path(f"/proc/{pid}/stat").read_bytes().rpartition(b")")[2].split()
        ticks += int(fields[11]) + int(fields[12])
    return ticks / os.sysconf("SC_CLK_TCK")


@env.task
async def one(i: int) -> int:
    return i


@env.task
async def wide(n: int, path: str, pids: str) -> int:
    """`n` children; how long they took and what the processes `pids` used meanwhile, into `path`."""
    begin, used = time.monotonic(), [cpu(pid) for pid in pids.split(",")]
    total = sum(await asyncio.gather(*(one(i) for i in range(n))))
    taken = time.monotonic() - begin
    used = [cpu(pid) - before for pid, before in zip(pids.split(","), used, strict=True)]
    pathlib.Path(path).write_text(json.dumps({"seconds": taken, "cpu": used}))
    return total
