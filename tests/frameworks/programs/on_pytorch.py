import pathlib
import tempfile

import flyte
import torch
from flyte.io import File
from flyteplugins.pytorch.task import Elastic
from torch import distributed

one = flyte.TaskEnvironment("one", plugin_config=Elastic(nnodes=1, nproc_per_node=2, max_restarts=0))
three = flyte.TaskEnvironment("three", plugin_config=Elastic(nnodes=3, nproc_per_node=1, max_restarts=0))


def train():
    distributed.init_process_group("gloo")
    total = torch.tensor(distributed.get_rank() + 1)
    distributed.all_reduce(total)
    distributed.destroy_process_group()
    with tempfile.TemporaryDirectory() as folder:
        model = pathlib.Path(folder, "model.txt")
        model.write_text(str(int(total)))
        return File.from_local_sync(model)


@one.task
def one_node() -> File:
    return train()


@three.task
def three_nodes() -> File:
    return train()
