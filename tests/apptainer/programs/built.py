"""A Python task and a container task with an image that Wingbeat builds."""

import sys

import flyte
from flyte.extras import ContainerTask

image = flyte.Image.from_debian_base().with_env_vars({"OF_IMAGE": "built"})
command = ["sh", "-c", "echo $OF_IMAGE $APPTAINER_NAME > /var/outputs/said"]
raw = ContainerTask(name="raw", image=image, command=command, outputs={"said": str})
env = flyte.TaskEnvironment("built", image=image, depends_on=[flyte.TaskEnvironment.from_task("containers", raw)])


@env.task
async def main() -> list[str]:
    return [sys.prefix, await raw()]
