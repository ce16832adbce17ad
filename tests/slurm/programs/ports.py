"""Tasks that show who reaches their ports, and how they reach the server."""

import contextlib
import socket
import time
from pathlib import Path

import flyte
import flyte.remote
from flyte.clustered import ClusteredTaskEnvironment

SMALL = flyte.Resources(cpu=1, memory="600Mi")
ranks = ClusteredTaskEnvironment(name="ranks", replicas=2, nproc_per_node=1, resources=SMALL)
env = flyte.TaskEnvironment("ports", resources=SMALL)


def wait_for(path: str) -> str:
    while not Path(path).exists():
        time.sleep(0.1)
    return Path(path).read_text()


@ranks.task
def heard(gate: str) -> list[str]:
    """Rank 1 has sent its message and exited when rank 0 begins to accept."""
    context = flyte.ctx()
    if context.rank:
        wait_for(f"{gate}.starts")
        with socket.create_connection((context.master_addr, context.master_port)) as connection:
            connection.sendall(b"rank 1")
        return []
    server, messages = socket.create_server(("", context.master_port)), []
    Path(f"{gate}.starts").write_text(f"{socket.gethostname()}:{context.master_port}")
    wait_for(gate)
    server.settimeout(5)
    with contextlib.suppress(TimeoutError):
        while True:
            messages.append(server.accept()[0].recv(100).decode())
    return sorted(messages)


@env.task
def double(number: int) -> int:
    return 2 * number


@env.task
def uses_the_server() -> list[str]:
    """A child action, and an upload to the data port."""
    Path("note.txt").write_text("uploaded")
    _, uri = flyte.remote.upload_file(Path("note.txt"))
    return [str(double(21)), Path(uri.removeprefix("file://")).read_text()]
