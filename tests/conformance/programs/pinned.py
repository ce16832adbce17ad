"""An image that has another SDK than the client."""

import flyte

image = flyte.Image.from_debian_base().with_pip_packages("flyte==2.6.0", "iniconfig").with_env_vars({"COLOUR": "red"})
env = flyte.TaskEnvironment("pinned", image=image)


@env.task
async def main() -> list[str]:
    import os

    import iniconfig

    return [flyte.version(), iniconfig.__name__, os.environ["COLOUR"]]
