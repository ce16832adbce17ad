"""A task that signs a list once a gate is open."""

import pathlib
import time

import flyte

env = flyte.TaskEnvironment("turns", resources=flyte.Resources(cpu=1))


@env.task
def sign(folder: str) -> None:
    while not pathlib.Path(folder, "open").exists():
        time.sleep(0.1)
    with pathlib.Path(folder, "order").open("a") as order:
        print(flyte.ctx().action.run_name, file=order)
