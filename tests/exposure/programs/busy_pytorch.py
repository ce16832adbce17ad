import flyte
from busy import stay
from flyteplugins.pytorch.task import Elastic
from torch import distributed

env = flyte.TaskEnvironment("pytorch", plugin_config=Elastic(nnodes=1, nproc_per_node=2, max_restarts=0))


@env.task
def main() -> None:
    distributed.init_process_group("gloo")
    distributed.barrier()
    stay()
