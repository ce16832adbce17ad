"""A job in an image whose build waits for a file."""

import os
import pathlib

import flyte

GATE = os.environ.get("GATE", "")
image = flyte.Image.from_debian_base().with_commands(
    [f"echo begun >> /root/begun; while ! test -e {GATE}; do sleep 0.1; done", "echo done >> /root/begun"]
)
env = flyte.TaskEnvironment("built", image=image, resources=flyte.Resources(cpu=1, memory="400Mi"))


@env.task
def main() -> list[str]:
    return [*pathlib.Path("begun").read_text().split(), os.environ["SLURMD_NODENAME"][:4]]
