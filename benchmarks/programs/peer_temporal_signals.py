"""Workflows that wait for a signal, on the tuned Temporal server. `peer_temporal_signals.py populate|round N`.

`populate` starts N of them in a database in the working directory. Each `round` starts a server on that database, and
signals 1 + N of them.
"""

import asyncio
import json
import os
import sys
import time
import uuid
from collections.abc import Awaitable
from pathlib import Path
from statistics import median

from benchmarks.processes import at_rest
from peer_temporal import TUNING, server_version, start_server
from temporalio import workflow
from temporalio.client import Client
from temporalio.worker import UnsandboxedWorkflowRunner, Worker

CLIENTS = 8
WAITING = Path("temporal-waiting.json")


@workflow.defn
class Pay:
    approved = False

    @workflow.signal
    def approve(self) -> None:
        self.approved = True

    @workflow.run
    async def run(self, amount: int) -> int:
        if amount > 100:
            await workflow.wait_condition(lambda: self.approved)
        return amount


async def populate(client: Client, count: int) -> list[str]:
    slots = asyncio.Semaphore(CLIENTS)

    async def start(id: str) -> str:
        async with slots:
            handle = await client.start_workflow(Pay.run, 1000, id=id, task_queue="bench", request_eager_start=True)
            async for event in handle.fetch_history_events(wait_new_event=True):
                if event.HasField("workflow_task_completed_event_attributes"):
                    break
        return id

    return await asyncio.gather(*(start(uuid.uuid4().hex) for _ in range(count)))


async def approve(client: Client, id: str) -> int:
    handle = client.get_workflow_handle_for(Pay.run, id)
    await handle.signal(Pay.approve)
    return await handle.result()


async def milliseconds(result: Awaitable[int], expected: int) -> float:
    begin = time.monotonic()
    assert await result == expected
    return (time.monotonic() - begin) * 1000


async def measure(kind: str, count: int) -> dict[str, float]:
    begin = time.monotonic()
    server = await start_server("temporal-signals.db", TUNING)
    client, found = server.client, {"ready": time.monotonic() - begin}
    worker = Worker(client, task_queue="bench", workflows=[Pay], workflow_runner=UnsandboxedWorkflowRunner())
    async with server, worker:
        if kind == "populate":
            begin = time.monotonic()
            waiting = await populate(client, count)
            found["seconds"] = time.monotonic() - begin
        else:
            waiting = json.loads(WAITING.read_text())
            await approve(client, waiting.pop())
            found["seconds"] = time.monotonic() - begin
        WAITING.write_text(json.dumps(waiting[:-count] if kind == "round" else waiting))
        found["memory"], found["cpu"] = await asyncio.to_thread(at_rest, os.getpid())
        if kind == "round":
            signals, runs = [], []
            for id in waiting[-count:]:
                signals.append(await milliseconds(approve(client, id), 1000))
                new = client.execute_workflow(
                    Pay.run, 1, id=uuid.uuid4().hex, task_queue="bench", request_eager_start=True
                )
                runs.append(await milliseconds(new, 1))
            found["signal"], found["new"] = median(signals), median(runs)
    return found


if __name__ == "__main__":
    result = asyncio.run(measure(sys.argv[1], int(sys.argv[2])))
    print("RESULT " + json.dumps({**result, "version": server_version()}))
