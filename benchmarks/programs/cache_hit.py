"""`cache_hit.py FOLDER FILES` prints the median milliseconds of cache hits, by the installed Wingbeat's catalog."""

from __future__ import annotations

import asyncio
import json
import os
import sys
import time
from collections.abc import Awaitable, Callable
from pathlib import Path
from statistics import median
from typing import Any

from flyteidl2.core.tasks_pb2 import TaskTemplate
from flyteidl2.task.common_pb2 import Outputs

from wingbeat.catalog import OutputCatalog
from wingbeat.database import open_database
from wingbeat.engine import TaskFacts, utc_now
from wingbeat.resources import CacheStatus, TaskAction, TaskActionSpec
from wingbeat.storage import open_storage

Call = Callable[[int], Awaitable[object]]


def sizes(folder: str) -> dict[str, int]:
    """The least that `ls -lR` has to do."""
    found = {}
    for entry in os.scandir(folder):
        if entry.is_dir():
            found.update(sizes(entry.path))
        else:
            found[entry.path] = entry.stat().st_size
    return found


async def timed(count: int, **calls: Call) -> dict[str, float]:
    """The calls take turns."""
    seconds: dict[str, list[float]] = {name: [] for name in calls}
    for number in range(count):
        for name, call in calls.items():
            began = time.perf_counter()
            await call(number)
            seconds[name].append(time.perf_counter() - began)
    return {name: median(each) * 1000 for name, each in seconds.items()}


async def main(home: Path, files: int) -> dict[str, float]:
    database, storage = await open_database(home / "wingbeat.db"), open_storage(str(home / "storage"))
    catalog = OutputCatalog(database, storage, utc_now)

    async def cached(key: str, declared: dict[str, Any], scalar: dict[str, Any]) -> Call:
        template = TaskTemplate(interface={"outputs": {"variables": [{"key": "o0", "value": {"type": declared}}]}})
        action = TaskAction(spec=TaskActionSpec(cache_key=key, task_template=template.SerializeToString()))
        outputs = Outputs(literals=[{"name": "o0", "value": {"scalar": scalar}}])
        await storage.put(storage.join("runs", key, "outputs.pb"), outputs.SerializeToString())
        await catalog.put(action, storage.join("runs", key))

        async def hit(number: int) -> None:
            answer = await catalog.lookup(action, TaskFacts(), storage.join("runs", f"{key}{number}"))
            if answer.status is not CacheStatus.HIT:
                raise RuntimeError(f"the lookup gave {answer}")

        return hit

    result = await timed(300, plain=await cached("plain", {"simple": "INTEGER"}, {"primitive": {"integer": 1}}))
    if files:
        top = storage.join("raw", "dir")
        for number in range(files):
            Path(top, str(number % 10)).mkdir(parents=True, exist_ok=True)
            Path(top, str(number % 10), str(number)).write_bytes(b"data")
        os.sync()
        hit = await cached("folder", {"blob": {}}, {"blob": {"uri": top}})
        result |= await timed(
            15, folder=hit, sizes=lambda _: asyncio.to_thread(sizes, top), names=lambda _: storage.list(top)
        )
    await database.close()
    return result


if __name__ == "__main__":
    print(json.dumps(asyncio.run(main(Path(sys.argv[1]), int(sys.argv[2])))))
