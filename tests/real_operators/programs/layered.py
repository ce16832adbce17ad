import os
import sys

import flyte

image = flyte.Image.from_debian_base(platform=("linux/amd64",)).with_pip_packages(
    "greeting", index_url="http://127.0.0.1:5001"
)
env = flyte.TaskEnvironment("layered", image=image.with_env_vars({"AUDIENCE": "cluster"}))


@env.task
def main() -> str:
    from greeting import WORD

    return f"{WORD}, {os.environ['AUDIENCE']}"


if __name__ == "__main__":
    flyte.init_from_config(sys.argv[1])
    flyte.build(env.image, force=True)
