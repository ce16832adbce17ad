import os
import subprocess
import tempfile
from pathlib import Path

import flyte
from flyte.io import Dir
from generator import generate

env = flyte.TaskEnvironment("untidy")


@env.task
def everywhere(seed: int, depth: int) -> Dir:
    output = Dir.new_remote()
    for folder in (output.path, "scratch", f"{tempfile.gettempdir()}/tree", f"{os.environ['PIP_CACHE_DIR']}/{seed}"):
        Path(folder).mkdir(parents=True, exist_ok=True)
        generate(folder, seed, "/etc", depth)
    return output


@env.task
def chmod() -> Dir:
    output = Dir.new_remote()
    Path(output.path).mkdir(parents=True, exist_ok=True)
    subprocess.run("mkdir sub; echo x > sub/a; chmod -R 644 sub", shell=True, cwd=output.path, check=False)
    return output


@env.task
async def read(folder: Dir) -> str:
    with open(f"{await folder.download()}/sub/a") as file:
        return file.read()


@env.task
async def chmod_and_read() -> str:
    return await read(await chmod.aio())
