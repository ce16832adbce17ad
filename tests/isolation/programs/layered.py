"""A task whose image must be built."""

import flyte

env = flyte.TaskEnvironment("layered", image=flyte.Image.from_debian_base().with_pip_packages("humanize"))


@env.task
def main() -> None:
    pass
