"""Starts a run with a child task and a container task, and prints its outputs."""

import os
import sys

import flyte
from flyte.extras import ContainerTask

IMAGE = "wingbeat.test/task:1"
echo = ContainerTask(
    name="echo",
    image=IMAGE,
    command=["sh", "-c", "echo {{.inputs.x}} > /var/outputs/y"],
    inputs={"x": int},
    outputs={"y": int},
)
env = flyte.TaskEnvironment(name="first", image=IMAGE, depends_on=[flyte.TaskEnvironment.from_task("raw", echo)])


@env.task
async def square(x: int) -> int:
    return x * x


@env.task
async def main(x: int) -> int:
    return await square(await echo(x=x))


if __name__ == "__main__":
    flyte.init_from_config(os.environ["FLYTECTL_CONFIG"])
    run = flyte.with_runcontext(name=sys.argv[1]).run(main, 7)
    run.wait(quiet=True)
    print("outputs:", list(run.outputs()))
