"""A workflow that waits for a file: wingbeat run workflow.py main --path /tmp/letter.txt"""

import flyte
from wingbeat_file_sensor.task import FileSensor

sensors = flyte.TaskEnvironment("sensors", plugin_config=FileSensor())
env = flyte.TaskEnvironment("letters", depends_on=[sensors])


@sensors.task
async def wait_for(path: str) -> str:
    """The plugin executes this task, so the body never runs."""
    raise NotImplementedError


@env.task
async def main(path: str) -> str:
    return (await wait_for(path)).upper()
