"""A task that tries to change its own environment."""

import subprocess
import sys
from importlib.metadata import version
from pathlib import Path

import flyte

env = flyte.TaskEnvironment("pinned", image=flyte.Image.from_debian_base().with_pip_packages("pip", "humanize==4.9.0"))


@env.task
async def change(uv: str) -> list[str]:
    """The error output of each attempt."""
    edit = "import humanize; open(humanize.__file__, 'a').write('EDITED = True')"
    commands = (
        [sys.executable, "-m", "pip", "install", "humanize==4.8.0"],
        [uv, "pip", "install", "--python", sys.executable, "humanize==4.8.0"],
        [sys.executable, "-c", edit],
    )
    return [subprocess.run(command, capture_output=True, text=True).stderr for command in commands]


@env.task
async def read() -> str:
    import humanize

    return f"{version('humanize')} edited={hasattr(humanize, 'EDITED')} compiled={Path(humanize.__cached__).exists()}"
