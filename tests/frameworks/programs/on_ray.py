import os

import flyte
import ray
from arithmetic import square
from flyteplugins.ray import RayJobConfig, WorkerNodeConfig

workers = WorkerNodeConfig("workers", replicas=3, ray_start_params={"resources": "'{\"licence\": 1}'"})
config = RayJobConfig(worker_node_config=[workers], runtime_env={"env_vars": {"TEAM": "maps"}})
env = flyte.TaskEnvironment("on_ray", plugin_config=config, resources=flyte.Resources(memory="300Mi"))


@ray.remote(num_cpus=1, resources={"licence": 1})
class Member:
    def team(self):
        return os.environ["TEAM"]


@env.task
def main() -> tuple[int, list[str], str]:
    total = sum(ray.get([ray.remote(square).remote(n) for n in range(10)]))
    members = [Member.remote() for _ in range(3)]
    return total, [os.environ["TEAM"], *ray.get([m.team.remote() for m in members])], ray.util.get_node_ip_address()
