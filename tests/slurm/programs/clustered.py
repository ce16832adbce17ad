"""Clustered tasks. Their ranks meet at the rendezvous port with plain sockets, which start faster than PyTorch."""

import asyncio
import json
import os
import signal
import socket
import time
import urllib.request
from pathlib import Path

import flyte
from flyte.clustered import ClusteredTaskEnvironment

SMALL = flyte.Resources(cpu=1, memory="600Mi")
pairs = ClusteredTaskEnvironment(
    name="pairs",
    replicas=2,
    nproc_per_node=2,
    image=flyte.Image.from_debian_base().with_pip_packages("humanize").with_env_vars({"FROM_IMAGE": "yes"}),
    resources=flyte.Resources(cpu=2, memory="900Mi"),
    secrets=[flyte.Secret("token", as_env_var="TOKEN"), flyte.Secret("token", mount=Path("/etc/flyte/secrets"))],
)
singles = ClusteredTaskEnvironment(
    name="singles", replicas=2, nproc_per_node=1, resources=SMALL, secrets=flyte.Secret("token", as_env_var="TOKEN")
)
driver = flyte.TaskEnvironment("driver", depends_on=[singles])


def meet() -> list[socket.socket]:
    """Rank 0 gets a connection to each other rank, and those get theirs to it."""
    context = flyte.ctx()
    if context.rank == 0:
        server = socket.create_server(("", context.master_port))
        return [server.accept()[0] for _ in range(1, context.world_size)]
    while True:
        try:
            return [socket.create_connection((context.master_addr, context.master_port))]
        except ConnectionRefusedError:
            time.sleep(0.1)


def mark(path: str, text: str) -> None:
    with open(path, "a") as file:
        file.write(f"{text}\n")


def wait_for(gate: str) -> None:
    while not Path(gate).exists():
        time.sleep(0.1)


@pairs.task
def describe(gate: str) -> list[str]:
    import humanize

    context, peers = flyte.ctx(), meet()
    (mounted,) = (each.read_text() for each in Path("/etc/flyte/secrets").rglob("*") if each.is_file())
    print(f"the {humanize.ordinal(context.rank + 1)} rank has {os.environ['TOKEN']} and {mounted}")
    wait_for(gate)
    own = {
        "host": socket.gethostname(),
        "ranks": [context.rank, context.local_rank, context.node_rank, context.world_size, context.nnodes],
        **{name: os.environ[name] for name in ("FROM_IMAGE", "OMP_NUM_THREADS", "SLURM_JOB_ID", "SLURMD_NODENAME")},
    }
    if context.rank:
        peers[0].sendall(json.dumps(own).encode() + b"\n")
        return []
    return [json.dumps(own), *(peer.makefile().readline() for peer in peers)]


@singles.task
def calls_app(name: str) -> str:
    url = os.environ["INTERNAL_APP_ENDPOINT_PATTERN"].format(app_fqdn=name)
    with urllib.request.urlopen(f"{url}/who", timeout=60) as response:
        print(f"{socket.gethostname()} reached {json.load(response)['name']}")
    return name


@singles.task
def dies(how: str) -> str:
    (peer,) = meet()
    if flyte.ctx().rank == 0:
        if how != "late" and not peer.recv(1):
            raise ConnectionError("Connection closed by peer")
        return "the result of rank 0"
    if how == "segfault":
        os.kill(os.getpid(), signal.SIGSEGV)
    if how == "memory":
        return str(len(b"x" * 2**31))
    peer.close()
    time.sleep(2)
    raise flyte.errors.NonRecoverableError(f"{os.environ['TOKEN']} has expired")


@driver.task
async def deaths(ways: str) -> list[str]:
    async def error_of(how: str) -> str:
        try:
            return await dies.override(retries=int(how == "late")).aio(how)
        except flyte.errors.BaseRuntimeError as error:
            return f"{error.code}: {error}"

    return list(await asyncio.gather(*map(error_of, ways.split(","))))


@singles.task(interruptible=True)
async def resumes(gate: str) -> list[str]:
    context, signals = flyte.ctx(), []
    saved = await context.checkpoint.load()
    history = [*(saved.read_text().split() if saved else ()), "started"]
    signal.signal(signal.SIGTERM, lambda *_: signals.append("TERM"))
    peers = meet()
    if context.rank == 0:
        await context.checkpoint.save(" ".join(history).encode())
    mark(f"{gate}{context.rank}.starts", socket.gethostname())
    while not signals and not Path(gate).exists():
        await asyncio.sleep(0.1)
    if signals:
        await asyncio.sleep(1 + 2 * context.rank)  # The second node outlives the first.
        mark(f"{gate}{context.rank}.signals", "+".join(signals))
        if context.rank == 0:
            await context.checkpoint.save(" ".join([*history, "terminated"]).encode())
        raise RuntimeError(f"interrupted, with {len(peers)} peer")
    return history
