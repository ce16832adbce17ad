"""An image with a file in its build context, which the server has to unpack."""

from importlib.metadata import version

import flyte

env = flyte.TaskEnvironment(name="imaged", image=flyte.Image.from_debian_base().with_requirements("requirements.txt"))


@env.task
def main() -> str:
    return version("tabulate")
