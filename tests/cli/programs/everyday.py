"""Run by test_everyday.py as a client: prints what its tasks saw, as JSON."""

import asyncio
import json
import os
import subprocess
import sys
import tempfile
from pathlib import Path

import flyte
import flyte.errors
import flyte.remote
import httptools  # noqa: F401
import numpy  # noqa: F401
import threadpoolctl

env = flyte.TaskEnvironment(
    "everyday", resources=flyte.Resources(cpu=1), secrets=[flyte.Secret("tok", as_env_var="TOK")]
)


@env.task
async def scratch(text: str) -> str:
    path = Path(tempfile.gettempdir(), f"model-{flyte.ctx().action.run_name}.txt")
    with path.open("a") as file:
        file.write(text)
    return path.read_text()


@env.task
async def blas_threads() -> int:
    return threadpoolctl.threadpool_info()[0]["num_threads"]


@env.task
async def stray() -> int:
    quiet = subprocess.DEVNULL
    return subprocess.Popen(["sleep", "600"], start_new_session=True, stdout=quiet, stderr=quiet).pid


@env.task
async def main() -> str:
    print("token is", os.environ["TOK"])
    print(json.dumps(list(range(40_000))))
    own = blas_threads.override(env_vars={"OMP_NUM_THREADS": "2"})
    seen = {
        "scratch": await asyncio.gather(scratch("a"), scratch("b")),
        "threads": await asyncio.gather(blas_threads(), own()),
        "stray": await stray(),
        "variables": [os.environ.get(name) for name in ("DO_NOT_TRACK", "HTTP_PROXY", "TEAM", "PRIVATE")],
    }
    return json.dumps(seen)


if __name__ == "__main__":
    flyte.init_from_config(sys.argv[1], root_dir=Path(__file__).parent)
    flyte.remote.Secret.create(name="tok", value="hunter2-secret")
    run = flyte.with_runcontext(name="everyday").run(main)
    run.wait(quiet=True)
    print(json.dumps({**json.loads(run.outputs()[0]), "log": list(run.get_logs())}))
