"""A task whose PATH is CONTRACT_PATH, in place of an image with another layout."""

import os
import sys

import flyte

PATH = os.environ["CONTRACT_PATH"]
env = flyte.TaskEnvironment(
    "layouts", resources=flyte.Resources(cpu="100m", memory="300Mi"), env_vars={"PATH": PATH, "CONTRACT_PATH": PATH}
)


@env.task
async def main() -> dict[str, str]:
    hooks = any(name.startswith("_wingbeat.sdk.replay") for name in sys.modules)
    return {"hooks": str(hooks), "prefix": sys.prefix, "program": sys.argv[0]}
