"""Tasks in two images that share the package `wren`, from the folder of wheels that INDEX names."""

import os
import pathlib

import flyte

INDEX = {"INDEX": os.environ["INDEX"]}


def image(*packages: str) -> flyte.Image:
    options = f"--no-index --find-links {INDEX['INDEX']}"
    return flyte.Image.from_debian_base().with_pip_packages(*packages, extra_args=options)


small = flyte.TaskEnvironment("small", image=image("wren"), env_vars=INDEX)
large = flyte.TaskEnvironment("large", image=image("wren", "finch"), env_vars=INDEX)
driver = flyte.TaskEnvironment("driver", depends_on=[small, large], env_vars={**INDEX, "WINGBEAT_SUSPEND_AFTER": "0s"})


@small.task
async def in_small() -> str:
    import wren

    return wren.VERSION


@large.task
async def in_large() -> str:
    import wren

    return wren.VERSION


@small.task
async def patch() -> None:
    import wren

    module = pathlib.Path(wren.__file__)
    module.chmod(0o644)
    with module.open("a") as file:
        file.write("VERSION = 'patched'\n")


@driver.task
async def both() -> list[str]:
    return [await in_small(), await in_large()]


@driver.task
async def approved() -> list[str]:
    before = await in_small()
    condition = await flyte.new_condition.aio("go", data_type=bool)
    await condition.wait.aio()
    return [before, await in_large()]
