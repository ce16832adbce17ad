import json

import flyte
from flyte.io import File
from trying import try_all

env = flyte.TaskEnvironment("neighbour")


@env.task
def main(targets: File) -> str:
    with targets.open_sync("rb") as file:
        return json.dumps(try_all(json.loads(bytes(file.read()))))
