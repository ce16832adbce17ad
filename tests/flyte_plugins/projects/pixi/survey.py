import subprocess
import sys

import flyte

image = (
    flyte.Image.from_debian_base()
    # Otherwise the SDK's commands download pixi from its makers.
    .with_commands(["curl -fsS --create-dirs -o /opt/pixi/bin/pixi MIRROR/pixi && chmod +x /opt/pixi/bin/pixi"])
    .with_pixi_project("pixi.toml")
    .with_pip_packages("tabulate==0.9.0")
)
env = flyte.TaskEnvironment("pixi", image=image)


@env.task
async def main() -> dict[str, str]:
    import yaml

    def output(command: str) -> str:
        return subprocess.run(command, shell=True, check=True, stdout=subprocess.PIPE, text=True).stdout.strip()

    return {
        "python": f"{sys.version_info.major}.{sys.version_info.minor}",
        "conda library": yaml.load("wren", yaml.CSafeLoader),
        "conda program": output("$VIRTUAL_ENV/bin/jq -n 6*7"),
        "later layer": output("echo kite | tabulate -f plain"),
        "cache": output("find . -name rattler"),
    }
