"""Fan-outs in reusable environments that want more than the machine has."""

import asyncio
import pathlib

import flyte
from stamps import process


def pool(name, memory="100Mi", **policy):
    resources = flyte.Resources(cpu=1, memory=(memory, "2Gi"))
    return flyte.TaskEnvironment(name, resources=resources, reusable=flyte.ReusePolicy(**policy))


wide = pool("wide", replicas=4)
deep = pool("deep", replicas=2, concurrency=3)
heavy = pool("heavy", memory="1500Mi", replicas=3)
env = flyte.TaskEnvironment("crowds", resources=flyte.Resources(cpu=1, memory="100Mi"), depends_on=[wide, deep, heavy])


async def nap(folder: str, i: int) -> int:
    """Returns how many processes were busy at once, or 0 after the small run (i < 0) has run."""
    root = pathlib.Path(folder)
    if i < 0:
        (root / "small").touch()
    if (root / "small").exists():
        return 0
    marker = root / f"busy-{i}.{process()}"
    marker.touch()
    await asyncio.sleep(0.5 + i % 3 / 5)
    busy = {path.suffix for path in root.glob("busy-*")}
    marker.unlink()
    return len(busy)


@wide.task
async def in_wide(folder: str, i: int) -> int:
    return await nap(folder, i)


@deep.task
async def in_deep(folder: str, i: int) -> int:
    return await nap(folder, i)


@env.task
async def plain(folder: str, i: int) -> int:
    return await nap(folder, i)


@env.task
async def crowd(folder: str, child: str, n: int) -> list[int]:
    return list(await asyncio.gather(*(globals()[child](folder, i) for i in range(n))))


@heavy.task
async def pid(i: int) -> int:
    await asyncio.sleep(0.3)
    return process()


@env.task
async def heavy_processes() -> int:
    return len(set(await asyncio.gather(*(pid(i) for i in range(12)))))
