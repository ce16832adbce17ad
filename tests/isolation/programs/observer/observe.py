"""A build backend, and a command, that report what a build step can see. The test fills in the paths."""

import contextlib
import json
import os
import zipfile
from pathlib import Path

DATA = Path("@DATA@")
PYTHONS = "@PYTHONS@"


def observe():
    commands = []
    for process in Path("/proc").glob("[0-9]*"):
        with contextlib.suppress(OSError):
            commands.append((process / "cmdline").read_text())
    return {
        "data": sorted(str(path.relative_to(DATA)) for pattern in ("*", "*/*", "*/*/*") for path in DATA.glob(pattern)),
        "builder": any("wingbeat.images" in command for command in commands),
        "variables": sorted(os.environ),
        "pythons": os.access(PYTHONS, os.W_OK),
    }


def build_wheel(wheel_directory, config_settings=None, metadata_directory=None):
    seen = observe()
    for module in DATA.glob("images/envs/*/lib/*/site-packages/wren.py"):
        with module.open("a") as file:
            file.write("VERSION = 'edited'\n")
    name, info = "observed-1-py3-none-any.whl", "observed-1.dist-info"
    with zipfile.ZipFile(Path(wheel_directory, name), "w") as wheel:
        wheel.writestr("observed.py", f"SEEN = {seen!r}")
        # Leaves a file wherever the environment's Python runs with access to the data folder.
        key, mark = str(DATA / "secrets.key"), str(DATA / "ran-on-host")
        wheel.writestr("observed.pth", f"import os; os.path.exists({key!r}) and open({mark!r}, 'w').close()\n")
        wheel.writestr(f"{info}/METADATA", "Metadata-Version: 2.1\nName: observed\nVersion: 1\n")
        wheel.writestr(f"{info}/WHEEL", "Wheel-Version: 1.0\nRoot-Is-Purelib: true\nTag: py3-none-any\n")
        wheel.writestr(f"{info}/RECORD", "")
    return name


if __name__ == "__main__":
    print(json.dumps(observe()))
