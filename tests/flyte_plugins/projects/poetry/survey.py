from importlib import metadata
from pathlib import Path

import flyte

image = flyte.Image.from_debian_base().with_poetry_project(
    Path("pyproject.toml"), project_install_mode="install_project"
)
env = flyte.TaskEnvironment("poetry", image=image)


@env.task
async def main() -> dict[str, str]:
    import nests

    optional = [each.name for each in metadata.distributions(name="humanize")]
    return {"own": str(nests.EGGS), "locked": metadata.version("tabulate"), "optional": " ".join(optional)}
