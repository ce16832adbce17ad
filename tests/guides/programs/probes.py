import socket

import flyte

env = flyte.TaskEnvironment(name="probes", resources=flyte.Resources(cpu=("50m", "500m"), memory="400Mi"))


@env.task
def spin() -> None:
    while True:
        sum(range(10**6))


@env.task
def connects(host: str, port: int) -> bool:
    with socket.socket() as connection:
        connection.settimeout(10)
        return connection.connect_ex((host, port)) == 0
