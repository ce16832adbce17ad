"""Tasks as written for Flyte's Slurm connector."""

import os
from pathlib import Path

import flyte
from flyte.io import Dir, File
from flyteplugins.slurm import Slurm, SlurmScriptTask

SSH = {"host": "login.example.com", "username": "someone", "ssh_private_key": "a-secret-that-does-not-exist"}
SCRIPT = """\ufeff#!/bin/bash
#SBATCH --job-name=theirs --output=theirs.out
#SBATCH -N 2 --ntasks-per-node=1   # both nodes
#SBATCH --time=50

set -euo pipefail
srun hostname | sort > "$FLYTE_OUTPUT_HOSTS"
mkdir "$FLYTE_OUTPUT_PARTS"
srun sh -c 'echo "$FLYTE_INPUT_TEXT" > "$FLYTE_OUTPUT_PARTS/$(hostname)"'
cat "$FLYTE_INPUT_SOURCE" >> "$FLYTE_OUTPUT_HOSTS"
limit=$(/usr/bin/squeue -h -j "$SLURM_JOB_ID" -o %l)
echo " $FLYTE_INPUT_EPOCHS $FLYTE_INPUT_FAST $PWD $SLURM_SUBMIT_DIR $limit" >> "$FLYTE_OUTPUT_HOSTS"
trap 'echo printed by the script; exit 0' USR1
scancel --batch --signal=USR1 "$SLURM_JOB_ID"
sleep 60 & wait
exit 9
""".replace("\n", "\r\n")

native = flyte.TaskEnvironment(
    "native",
    plugin_config=Slurm(
        partition="gpu",
        cpus_per_task=2,
        gres="gpu:a100:2",
        mem="700M",
        time_limit="20:00",
        sbatch_options={"nice": 5, "exclusive": True},
        env={"FROM_CONFIG": "yes"},
        modules=["tools/1.0"],
        container_mounts=["/srv:/srv"],
        **SSH,
    ),
)
two_nodes = SlurmScriptTask(
    name="two_nodes",
    script=SCRIPT,
    plugin_config=Slurm(partition="main", time_limit="7", **SSH),
    inputs={"epochs": int, "fast": bool, "text": str, "source": File},
    outputs={"hosts": File, "parts": Dir},
)
fails = SlurmScriptTask(name="fails", script="echo no data >&2; exit 3", plugin_config=Slurm())
forgets = SlurmScriptTask(name="forgets", script="true", plugin_config=Slurm(), outputs={"model": File})
array = SlurmScriptTask(name="array", script="#SBATCH -a 0-3\ntrue", plugin_config=Slurm())
scripts = flyte.TaskEnvironment.from_task("scripts", two_nodes, fails, forgets, array)
driver = flyte.TaskEnvironment("driver", depends_on=[native, scripts])


@native.task
async def allocation() -> list[str]:
    names = ("SLURM_JOB_PARTITION", "SLURM_MEM_PER_NODE", "CUDA_VISIBLE_DEVICES", "FROM_CONFIG", "LOADEDMODULES")
    return [os.environ[name] for name in names]


@driver.task
async def main() -> tuple[list[str], str, dict[str, str], list[str]]:
    Path("source").write_text("from the input")
    hosts, parts = await two_nodes(epochs=3, fast=True, text="$(id) 'x'", source=await File.from_local("source"))
    errors = []
    for task in (fails, forgets, array):
        try:
            await task()
        except flyte.errors.RuntimeUserError as error:
            errors.append(f"{error.code}: {error}")
    files = {each.name: each.read_text() for each in Path(await parts.download()).iterdir()}
    return await allocation(), Path(await hosts.download()).read_text(), files, errors
