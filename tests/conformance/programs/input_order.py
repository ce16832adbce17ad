"""Calls a cached task whose parameters are not in alphabetical order in every way, and prints the results."""

import sys
import uuid

import flyte
import flyte.remote

env = flyte.TaskEnvironment("input_order")
deployed = flyte.remote.Task.get("input_order.stamp", auto_version="latest")


@env.task(cache=flyte.Cache("override", version_override="1"))
async def stamp(town: str, floor: int = 3) -> str:
    return uuid.uuid4().hex


@env.task
async def children() -> str:
    return f"{await stamp('Bern', 3)} {await deployed(town='Bern', floor=3)} {await stamp('Bern', 4)}"


def result(task, overwrite=False, **inputs):
    run = flyte.with_runcontext(overwrite_cache=overwrite).run(task, **inputs)
    run.wait(quiet=True)
    return run.outputs()[0]


if __name__ == "__main__":
    flyte.init_from_config(sys.argv[1])
    flyte.deploy(env)
    calls = [(stamp, False), (deployed, False), (stamp, True), (deployed, False)]
    print(*(result(task, overwrite, town="Bern") for task, overwrite in calls), result(children))
