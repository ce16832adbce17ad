"""Returns the contents of a directory that the client sent."""

from pathlib import Path

import flyte
from flyte.io import Dir

env = flyte.TaskEnvironment("listing")


@env.task
async def main(folder: Dir) -> list[str]:
    root = Path(await folder.download())
    return sorted(f"{path.relative_to(root)}={path.read_text()}" for path in root.rglob("*") if path.is_file())
