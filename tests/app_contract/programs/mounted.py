"""The contract's server, with a task's output mounted in a folder of its image."""

import json
import os
from pathlib import Path

import flyte
import flyte.app
from flyte.io import Dir, File

CHOSEN = json.loads(os.environ.get("APP", '{"name": "mounted"}'))
tasks = flyte.TaskEnvironment("training", resources=flyte.Resources(cpu="100m", memory="400Mi"))


@tasks.task
async def train() -> File:
    Path("weights.txt").write_text("trained")
    return await File.from_local("weights.txt")


@tasks.task
async def export() -> Dir:
    Path("model").mkdir()
    Path("model/weights.txt").write_text("exported")
    return await Dir.from_local("model")


if CHOSEN.get("directory"):
    output, mount = flyte.app.RunOutput(type="directory", task_name="training.export"), "/models"
else:
    output, mount = flyte.app.RunOutput(type="file", task_name="training.train"), "/models/"
env = flyte.app.AppEnvironment(
    name=CHOSEN["name"],
    image=CHOSEN.get("image")
    or flyte.Image.from_debian_base().with_source_file(Path(__file__).with_name("vocabulary.txt"), "/models/"),
    args="python plain_server.py",
    include=["plain_server.py"],
    parameters=[flyte.app.Parameter(name="weights", value=output, mount=mount)],
    resources=flyte.Resources(cpu="100m", memory="400Mi"),
    env_vars={"APP": json.dumps(CHOSEN), "VERSION": "1"},
)
