import os
import pathlib
import socket
import time

import flyte
import ray
from flyteplugins.ray import HeadNodeConfig, RayJobConfig, WorkerNodeConfig

workers = WorkerNodeConfig("workers", replicas=2, ray_start_params={"resources": "'{\"seat\": 1}'"})
how = {
    "plugin_config": RayJobConfig(worker_node_config=[workers]),
    # A small request fits the test nodes. As a limit, it would make Ray's head miss its own start-up timeout.
    "resources": flyte.Resources(cpu=("200m", 2), memory="3Gi"),
}
env = flyte.TaskEnvironment("on_ray", secrets=[flyte.Secret("engine-key", as_env_var="ENGINE_KEY")], **how)


@ray.remote(num_cpus=0, resources={"seat": 1})
class Member:
    """Each worker has room for one, and the head for none."""

    def square(self, n):
        return n * n, socket.gethostname()


def on_both_workers():
    members = [Member.remote() for _ in range(2)]
    return ray.get([members[n % 2].square.remote(n) for n in range(10)])


@env.task
async def squares() -> tuple[int, list[str]]:
    values, hosts = zip(*on_both_workers(), strict=True)
    print(f"the squares sum to {sum(values)}")
    return sum(values), sorted(set(hosts))


@env.task
async def waits(folder: str) -> str:
    """The first launch never ends."""
    on_both_workers()
    started = pathlib.Path(folder, "started")
    if not started.exists():
        os.system("echo the key is $ENGINE_KEY")
        print("waiting with two workers", flush=True)
        started.touch()
        time.sleep(3600)
    return "launched again"


@env.task
async def raises() -> int:
    return ray.get(ray.remote(lambda: int("seven")).remote())


@env.task
async def exits() -> int:
    os._exit(3)


broken = flyte.TaskEnvironment(
    "on_broken_ray",
    plugin_config=RayJobConfig(
        worker_node_config=[], head_node_config=HeadNodeConfig(ray_start_params={"no-such-option": "1"})
    ),
    resources=how["resources"],
)


@broken.task
async def bad_head() -> None:
    pass
