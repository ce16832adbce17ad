"""What tasks can observe of each other and of the machine."""

import asyncio
import contextlib
import json
import os
import pathlib
import signal
import socket
import subprocess
import sys
import time

import flyte

env = flyte.TaskEnvironment("observing", resources=flyte.Resources(cpu="100m"))
PORT = 8000
SERVER = f"""
import socket, sys
server = socket.create_server(("", {PORT}))
while True:
    with server.accept()[0] as client:
        client.sendall(sys.argv[1].encode())
"""
DAEMON = """
import fcntl, sys, time
fcntl.flock(held := open(sys.argv[1], "w"), fcntl.LOCK_EX)
print(flush=True)
time.sleep(600)
"""


def places() -> dict[str, pathlib.Path]:
    shared = {name: pathlib.Path(name) for name in ("/tmp", "/dev/shm")}
    return {"HOME": pathlib.Path.home(), "the working directory": pathlib.Path.cwd(), **shared}


def ask(host: str, port: int) -> str:
    with contextlib.suppress(OSError), socket.create_connection((host, port), 3) as connection:
        return connection.recv(100).decode()
    return ""


def writable(folder: str) -> bool:
    with contextlib.suppress(OSError):
        pathlib.Path(folder, "probe").touch()
        return True
    return False


def wait_for(condition):
    while not (result := condition()):
        time.sleep(0.05)
    return result


def command_lines() -> bytes:
    found = b""
    for path in pathlib.Path("/proc").glob("[0-9]*/cmdline"):
        with contextlib.suppress(OSError):
            found += path.read_bytes()
    return found


@env.task
def peer(folder: str, me: str, other: str, host_file: str, host_port: int) -> str:
    """Runs beside `other`, and looks for it."""
    for place in places().values():
        (place / f"left-by-{me}").touch()
    subprocess.Popen([sys.executable, "-c", SERVER, f"server-of-{me}"])
    daemon = [sys.executable, "-c", DAEMON, f"{folder}/{me}.lock"]
    subprocess.Popen(daemon, start_new_session=True, stdout=subprocess.PIPE).stdout.readline()
    answer = wait_for(lambda: ask("localhost", PORT))
    name = socket.gethostname()
    pathlib.Path(folder, me).write_text(f"{name} {socket.gethostbyname(name)}")
    theirs = pathlib.Path(folder, other)
    other_name, other_address = wait_for(lambda: theirs.exists() and theirs.read_text().split())
    seen = {
        **{f"another task's file in {key}": (at / f"left-by-{other}").exists() for key, at in places().items()},
        "its own server on a fixed port": answer == f"server-of-{me}",
        "its own server by its host name": ask(name, PORT) == f"server-of-{me}",
        "another task's process": f"server-of-{other}".encode() in command_lines(),
        "another task's host name": other_name == name,
        "a file of the host": pathlib.Path(host_file).exists(),
        "a service on the host's loopback": bool(ask("127.0.0.1", host_port)),
        "another task's address": bool(ask(other_address, PORT)),
        "process 1": os.getpid() == 1,
        "writable system": writable("/etc"),
        "writable environment": writable(str(pathlib.Path(flyte.__file__).parents[1])),
        "root": os.getuid() == 0,
        "64 MiB": (shm := os.statvfs("/dev/shm")).f_blocks * shm.f_frsize == 64 << 20,
    }
    pathlib.Path(folder, f"{me}.done").touch()
    wait_for(pathlib.Path(folder, f"{other}.done").exists)
    return json.dumps(seen)


@env.task
async def terminated(folder: str) -> None:
    """Records whether its subprocess outlives the SIGTERM of an abort."""
    signalled = []
    signal.signal(signal.SIGTERM, lambda *_: signalled.append(True))
    worker = subprocess.Popen([sys.executable, "-c", "import time; time.sleep(600)"])
    pathlib.Path(folder, "running").touch()
    while not signalled:
        await asyncio.sleep(0.05)
    await asyncio.sleep(0.5)
    pathlib.Path(folder, "worker").write_text(str(worker.poll()))
    os._exit(0)


@env.task
async def main(folder: str, host_file: str, host_port: int) -> list[str]:
    pairs = (("left", "right"), ("right", "left"))
    return list(await asyncio.gather(*(peer.aio(folder, *pair, host_file, host_port) for pair in pairs)))
