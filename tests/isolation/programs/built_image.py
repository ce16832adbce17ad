"""An image whose build backend, .pth file and command each record what they can see. Run from a copy."""

import json
import os
import sys
from pathlib import Path

import flyte
import flyte.remote

HERE = Path(__file__).parent
image = flyte.Image.from_debian_base()
if (HERE / "requirements.txt").exists():
    image = (
        image.with_pip_packages("wren")
        .with_requirements(HERE / "requirements.txt")
        .with_source_file(HERE / "observer" / "observe.py", "/opt/tools/observe.py")
        .with_commands(["python /opt/tools/observe.py > /opt/tools/seen.json"])
    )
env = flyte.TaskEnvironment("built", image=image)


@env.task
async def main() -> str:
    import observed
    import wren

    modules = [each for name, each in sys.modules.items() if name in ("wren", "observed", "flyte", "flyte.remote")]
    return json.dumps(
        {
            "backend": observed.SEEN,
            "command": json.loads(Path("/opt/tools/seen.json").read_text()),
            "digest": Path(sys.prefix).name,
            "wren": wren.VERSION,
            "compiled": [Path(module.__cached__).exists() for module in modules],
            "writable": os.access(wren.__file__, os.W_OK),
        }
    )
