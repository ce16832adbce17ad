import os
import subprocess
import tempfile
from pathlib import Path

import flyte
from flyte.io import Dir, File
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


@env.task
def lock_out(storage: str) -> None:
    raw, uv = f"{storage}/raw/default/development", os.environ["UV_CACHE_DIR"]
    Path(uv).mkdir(exist_ok=True)
    File.from_local_sync(__file__)
    for path in (f"{raw}/.wingbeat-incoming", raw, uv, Path(uv).parent):
        Path(path).chmod(0)


@env.task
def write_everywhere() -> File:
    Path(os.environ["UV_CACHE_DIR"], "entry").touch()
    return File.from_local_sync(__file__)
