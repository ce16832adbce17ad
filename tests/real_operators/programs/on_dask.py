import os
import pathlib
import socket
import time

import flyte
from distributed import Client
from flyteplugins.dask import Dask, WorkerGroup

env = flyte.TaskEnvironment(
    "on_dask",
    plugin_config=Dask(workers=WorkerGroup(number_of_workers=2)),
    secrets=[flyte.Secret("engine-key", as_env_var="ENGINE_KEY")],
)


def square(n):
    return n * n, socket.gethostname()


def on_both_workers():
    client = Client()
    client.wait_for_workers(2)
    workers = list(client.nthreads())
    return client.gather([client.submit(square, n, workers=workers[n % 2]) for n in range(10)])


@env.task
async def squares() -> tuple[int, list[str]]:
    values, hosts = zip(*on_both_workers(), strict=True)
    print(f"the squares sum to {sum(values)}")
    return sum(values), sorted(set(hosts))


@env.task
async def waits(folder: str) -> str:
    """The first launch never ends."""
    on_both_workers()
    started = pathlib.Path(folder, "started")
    if not started.exists():
        os.system("echo the key is $ENGINE_KEY")
        print("waiting with two workers", flush=True)
        started.touch()
        time.sleep(3600)
    return "launched again"


@env.task
async def raises() -> int:
    return Client().submit(int, "seven").result()


@env.task
async def exits() -> int:
    os._exit(3)
