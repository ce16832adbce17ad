"""Ordinary tasks that use the machine, and an app."""

import asyncio
import os
import pathlib
import socket
import subprocess
import sys
import time
import urllib.request

import flyte
from flyte.app import AppEnvironment

env = flyte.TaskEnvironment("probing", resources=flyte.Resources(cpu="100m"))
secretive = flyte.TaskEnvironment("secretive", secrets=flyte.Secret("token", as_env_var="TOKEN"))
site = AppEnvironment("site", command=["python", "-m", "http.server", "8080"])


@env.task
def read(path: str) -> str:
    return pathlib.Path(path).read_text()


@env.task
def write(path: str) -> int:
    return pathlib.Path(path).write_text("written")


@env.task
def fetch(url: str) -> str:
    return urllib.request.urlopen(url, timeout=30).read().decode()


@env.task
def shell(script: str) -> str:
    return subprocess.run(script, shell=True, stdout=subprocess.PIPE, text=True).stdout.strip()


@secretive.task
def holds_secret(folder: str) -> int:
    holder = subprocess.Popen(["sleep", "600"])
    pathlib.Path(folder, "holding").touch()
    while not pathlib.Path(folder, "release").exists():
        time.sleep(0.1)
    holder.kill()
    return len(os.environ["TOKEN"])


@env.task
def in_memory(start: str, end: str) -> bool:
    """Whether `start`, a dash and `end` are in this process's memory, which was forked from a zygote's."""
    with open("/proc/self/mem", "rb", 0) as memory:
        for row in pathlib.Path("/proc/self/maps").read_text().splitlines():
            if row.split()[1] == "rw-p":
                low, high = (int(each, 16) for each in row.split()[0].split("-"))
                memory.seek(low)
                if any(part.startswith(end.encode()) for part in memory.read(high - low).split(f"{start}-".encode())):
                    return True
    return False


@env.task
def serves(folder: str, name: str, port: int) -> str:
    """Starts a model server quietly, and waits until the other task has started its own."""
    pathlib.Path("model").write_text(name)
    while name == "large" and not pathlib.Path(folder, "small").exists():
        time.sleep(0.05)
    command = [sys.executable, "-m", "http.server", "--bind", "127.0.0.1", str(port)]
    server = subprocess.Popen(command, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
    while socket.socket().connect_ex(("127.0.0.1", port)):
        time.sleep(0.05)
    answer = urllib.request.urlopen(f"http://127.0.0.1:{port}/model").read().decode()
    if answer != name:
        server.wait()
    pathlib.Path(folder, name).touch()
    while not pathlib.Path(folder, "done").exists():
        time.sleep(0.05)
    return answer


@env.task
async def two_servers(folder: str, port: int) -> list[str]:
    return list(await asyncio.gather(*(serves.aio(folder, name, port) for name in ("small", "large"))))


@env.task
async def a_server_and_a_reused_one(folder: str, port: int) -> list[str]:
    reused = serves.override(reusable=flyte.ReusePolicy(replicas=1, idle_ttl=30))
    return list(await asyncio.gather(serves.aio(folder, "small", port), reused.aio(folder, "large", port)))


@env.task
def binds(port: int) -> None:
    socket.create_server(("127.0.0.1", port))
