"""Jobs in the images of tests/support/apptainer.py. `REGISTRY` is its address."""

import asyncio
import contextlib
import os
from pathlib import Path

import flyte
from flyte.clustered import ClusteredTaskEnvironment
from flyte.extras import ContainerTask

REGISTRY, SMALL = os.environ["REGISTRY"], flyte.Resources(cpu=1, memory="500Mi")
MODE, IMAGE = {"REGISTRY": REGISTRY}, f"{REGISTRY}/flyte:1"

raw = ContainerTask(
    name="raw",
    image=f"{REGISTRY}/shell:1",
    command=["sh", "-c", "echo $SLURM_JOB_PARTITION $CUDA_VISIBLE_DEVICES $OF_IMAGE > /var/outputs/said"],
    outputs={"said": str},
    resources=flyte.Resources(cpu=1, memory="200Mi", gpu="A100:1"),
)
containers = flyte.TaskEnvironment.from_task("containers", raw)
config = None
with contextlib.suppress(ImportError):  # The image lacks the plugin.
    from flyteplugins.slurm import Slurm

    config = Slurm(
        mem="500M",
        container_image=IMAGE.replace("/", "#"),
        container_mounts=["/srv/user1/dataset:/data:ro"],
        container_workdir="/var/tmp",
        container_runtime="apptainer",
        container_args=["--env", "OF_ARGS=yes"],
        env={"OF_CONFIG": "$yes"},
    )
native = flyte.TaskEnvironment("native", env_vars=MODE, plugin_config=config)
pilots = flyte.TaskEnvironment(
    "pilots",
    image=flyte.Image.from_base(IMAGE),
    env_vars=MODE,
    resources=SMALL,
    reusable=flyte.ReusePolicy(replicas=1, idle_ttl=30),
)
ranks = ClusteredTaskEnvironment(
    name="ranks", replicas=2, nproc_per_node=1, image=flyte.Image.from_base(IMAGE), env_vars=MODE
)
driver = flyte.TaskEnvironment("driver", env_vars=MODE, depends_on=[containers, native, pilots])


@native.task
async def configured() -> str:
    variables = [os.environ[name] for name in ("OF_IMAGE", "OF_CONFIG", "OF_ARGS", "SLURM_JOB_PARTITION")]
    return " ".join([*variables, str(Path.cwd()), Path("/data/rows").read_text(), str(os.access("/data", os.W_OK))])


@pilots.task
async def reused() -> str:
    print("printed in the pilot")
    return f"{os.environ['OF_IMAGE']} {os.environ['SLURM_JOB_ID']}"


@ranks.task
async def last_rank_fails() -> None:
    if flyte.ctx().rank == 0:
        await asyncio.sleep(300)
    raise ValueError(f"{os.environ['OF_IMAGE']} in a world of {flyte.ctx().world_size}")


@driver.task
async def main() -> list[str]:
    return await asyncio.gather(raw(), configured(), reused(), reused())
