import flyte
import ray
from busy import stay
from flyteplugins.ray import RayJobConfig, WorkerNodeConfig

env = flyte.TaskEnvironment("ray", plugin_config=RayJobConfig(worker_node_config=[WorkerNodeConfig("w", replicas=1)]))


@env.task
def main() -> None:
    assert ray.get(ray.remote(lambda: 1).remote()) == 1
    stay()
