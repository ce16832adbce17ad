import os
import signal

import flyte
from kubernetes.client import V1Container, V1EnvVar, V1PodSpec, V1ResourceRequirements

primary = V1Container(
    name="primary",
    env=[V1EnvVar(name="TEAM", value="maps")],
    resources=V1ResourceRequirements(limits={"memory": "600Mi"}),
)
template = flyte.PodTemplate(V1PodSpec(containers=[primary], node_selector={"disk": "ssd"}), labels={"team": "maps"})
env = flyte.TaskEnvironment("in_pods", pod_template=template)
warm = flyte.TaskEnvironment("warm", pod_template=template, reusable=flyte.ReusePolicy(replicas=1, concurrency=2))
two = flyte.TaskEnvironment(
    "two", pod_template=flyte.PodTemplate(V1PodSpec(containers=[V1Container(name="db"), primary]))
)


@env.task
def team() -> str:
    return os.environ["TEAM"]


@warm.task
async def reused() -> str:
    return os.environ["TEAM"]


@env.task
def greedy() -> int:
    data = b"x" * 2**30
    signal.pause()
    return len(data)


@two.task
def with_sidecar() -> None:
    pass
