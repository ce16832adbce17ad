"""A task whose image leaves a version open."""

import importlib.metadata

import flyte

env = flyte.TaskEnvironment("unpinned", image=flyte.Image.from_debian_base().with_pip_packages("tabulate"))


@env.task
def version() -> str:
    return importlib.metadata.version("tabulate")
