"""Uploads that last until a test opens their gate."""

import os
import sys
import tempfile
import time
from pathlib import Path

import flyte
from flyte.io import Dir, File

env = flyte.TaskEnvironment("uploads", resources=flyte.Resources(cpu=1, memory="400Mi"))


def wait_at(gate: str) -> None:
    with open(f"{gate}.starts", "a") as file:
        print(os.environ["SLURM_JOB_ID"], file=file)
    while not Path(gate).exists():
        time.sleep(0.1)


@env.task
async def dataset(gate: str) -> Dir:
    folder = tempfile.mkdtemp()
    for number in range(1500):
        Path(folder, f"train/{number:05}").mkdir(parents=True)
        Path(folder, f"train/{number:05}/x").write_text(str(number))

    def pause_halfway(event: str, arguments: tuple[object, ...]) -> None:
        if event == "os.scandir" and arguments[0] == f"{folder}/train/00750":
            wait_at(gate)

    sys.addaudithook(pause_halfway)
    return await Dir.from_local(folder)


@env.task
async def held_open(gate: str, name: str) -> File:
    file = File.new_remote(name)
    async with file.open("wb") as writer:
        await writer.write(b"before, ")
        wait_at(gate)
        await writer.write(b"after")
    return file
