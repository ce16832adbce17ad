"""Activities on Temporal's development server, with a database file. `peer_temporal.py chain|runs|untuned N`.

`chain` is one workflow of N sequential activities, and `untuned` the same with the server's default settings. `runs` is
N workflows of one activity each.
"""

import asyncio
import datetime as dt
import json
import subprocess
import sys
import tempfile
import time
import uuid
from pathlib import Path

from accounts import Account, book
from temporalio import activity, workflow
from temporalio.testing import WorkflowEnvironment
from temporalio.worker import UnsandboxedWorkflowRunner, Worker

SERVER = str(Path(sys.prefix).with_name("temporal-server") / "bin" / "temporal")
CLIENTS = 4
TUNING = (
    "--sqlite-pragma=journal_mode=WAL",
    "--sqlite-pragma=synchronous=FULL",
    "--dynamic-config-value=system.enableActivityEagerExecution=true",
    "--dynamic-config-value=system.enableEagerWorkflowStart=true",
    "--dynamic-config-value=history.transferProcessorMaxPollRPS=10000",
)


@activity.defn
async def step(account: Account) -> Account:
    return book(account)


@workflow.defn
class Chain:
    @workflow.run
    async def run(self, steps: int) -> int:
        account = Account()
        for _ in range(steps):
            account = await workflow.execute_activity(step, account, start_to_close_timeout=dt.timedelta(minutes=1))
        return account.bookings


async def start_server(database: str, options: tuple[str, ...]) -> WorkflowEnvironment:
    return await WorkflowEnvironment.start_local(
        dev_server_existing_path=SERVER,
        dev_server_database_filename=database,
        dev_server_log_level="error",
        dev_server_extra_args=options,
    )


def server_version() -> str:
    return subprocess.check_output([SERVER, "--version"], text=True).strip().removeprefix("temporal version ")


async def measure(kind: str, count: int, database: str) -> float:
    server = await start_server(database, () if kind == "untuned" else TUNING)
    slots = asyncio.Semaphore(CLIENTS)

    async def run(steps: int) -> None:
        async with slots:
            result = await server.client.execute_workflow(
                Chain.run, steps, id=uuid.uuid4().hex, task_queue="bench", request_eager_start=True
            )
        assert result == steps

    runner = UnsandboxedWorkflowRunner()
    worker = Worker(server.client, task_queue="bench", workflows=[Chain], activities=[step], workflow_runner=runner)
    async with server, worker:
        await run(2)
        begin = time.monotonic()
        await asyncio.gather(*map(run, [1] * count if kind == "runs" else [count]))
        return time.monotonic() - begin


if __name__ == "__main__":
    with tempfile.TemporaryDirectory(dir=".") as folder:
        seconds = asyncio.run(measure(sys.argv[1], int(sys.argv[2]), f"{folder}/temporal.db"))
    print("RESULT " + json.dumps({"seconds": seconds, "version": server_version()}))
