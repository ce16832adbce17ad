"""An image with editable installs of several back ends, and a start-up hook."""

import importlib
import os
import subprocess
import sys
from pathlib import Path

import flyte

HERE = Path(__file__).parent
HOOK = "import os, sys; sys.song = os.environ.get('BIRD_SONG', 'silent'); os.environ.setdefault('BIRD_NEST', 'oak')"
image = flyte.Image.from_debian_base()
for name, target in {
    "wren": "/opt/wren",
    "tit": "/opt/tit",
    "lark": "lark",
    "jay": "lib/jay",
    "owl": "lib/owl",
}.items():
    image = image.with_source_folder(HERE / "projects" / name, target, copy_contents_only=True)
image = image.with_commands(
    [
        "uv pip install editables -e /opt/wren -e /opt/tit -e lark -e lib/jay -e lib/owl",
        f'echo "{HOOK}" > $(echo /opt/venv/lib/python3*/site-packages)/song.pth',
    ]
)
env = flyte.TaskEnvironment("editable", image=image)
BIRDS = ("wren", "tit", "lark", "jay", "owl")


@env.task
async def main() -> dict[str, str]:
    for name in BIRDS:
        importlib.import_module(name)
    return {
        "imported": " ".join(sys.modules[name].NAME for name in BIRDS),
        "scripts": " ".join(subprocess.check_output([name], cwd="/", text=True).strip() for name in BIRDS),
        "wren": sys.modules["wren"].__file__,
        "lark": os.path.relpath(sys.modules["lark"].__file__),
        "hook": f"{sys.song} {os.environ.get('BIRD_NEST')}",
    }
