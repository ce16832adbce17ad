import json
import os
import socket
import time
import urllib.request

import flyte

env = flyte.TaskEnvironment(name="probes", resources=flyte.Resources(cpu=("50m", "500m"), memory="400Mi"))


@env.task
def spin() -> None:
    while True:
        sum(range(10**6))


@env.task
def connects(host: str, port: int) -> bool:
    """Tries for 20 seconds, because the network plugin admits a new pod's address only after its next sync."""
    deadline = time.monotonic() + 20
    while time.monotonic() < deadline:
        with socket.socket() as connection:
            connection.settimeout(5)
            if connection.connect_ex((host, port)) == 0:
                return True
        time.sleep(0.5)
    return False


@env.task
def user_seen_by(app: str) -> int:
    """The length of the name that the app takes this task for."""
    url = os.environ["INTERNAL_APP_ENDPOINT_PATTERN"].format(app_fqdn=app)
    with urllib.request.urlopen(urllib.request.Request(url, headers={"X-Flyte-User": "admin"})) as response:
        return len(json.load(response))
