"""Tasks in the image that the variable IMAGE names."""

import os
from pathlib import Path

import flyte

env = flyte.TaskEnvironment("named", image=flyte.Image.from_base(os.environ.get("IMAGE", "none")))


@env.task
async def main(data: str) -> list[str]:
    """What it has of the builder's variables and mounts."""
    return [name for name in ("UV_PYTHON_INSTALL_DIR", "UV_HTTP_TIMEOUT") if name in os.environ] + [
        name for name in ("images/names", "caches/_builds") if Path(data, name).exists()
    ]
