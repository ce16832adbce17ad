"""Data-parallel training with flyteplugins-pytorch. With `gate`, it waits halfway for that file."""

import atexit
import ctypes
import io
import os
import socket
import threading
import time
from pathlib import Path

import flyte
import torch
import torch.distributed as dist
from flyteplugins.pytorch.task import Elastic

STEPS = 20
RESOURCES = flyte.Resources(cpu=2, memory="1800Mi")
one = flyte.TaskEnvironment("one", resources=RESOURCES, plugin_config=Elastic(nnodes=1, nproc_per_node=2))
two = flyte.TaskEnvironment("two", resources=RESOURCES, plugin_config=Elastic(nnodes=2, nproc_per_node=1))


def fit(gate: str = "", fail_at: int = -1) -> tuple[list[float], list[str], int]:
    """Returns the weights, the host of each rank, and the step from which this launch went on."""
    dist.init_process_group("gloo")
    rank, checkpoint = dist.get_rank(), flyte.ctx().checkpoint
    torch.manual_seed(0)
    network = torch.nn.Sequential(torch.nn.Linear(4, 8), torch.nn.Tanh(), torch.nn.Linear(8, 1))
    model = torch.nn.parallel.DistributedDataParallel(network)
    optimizer, first = torch.optim.SGD(model.parameters(), lr=0.05, momentum=0.9), 0
    if saved := checkpoint.load_sync():
        state = torch.load(saved)
        model.load_state_dict(state["model"])
        optimizer.load_state_dict(state["optimizer"])
        first = state["step"]
    try:
        for step in range(first, STEPS):
            if gate and step == STEPS // 2:
                Path(f"{gate}.{rank}").write_text(socket.gethostname())
                while rank == 1 and not Path(gate).exists():
                    time.sleep(0.1)
            if (rank, step, first) == (1, fail_at, 0):
                raise ValueError(f"the batch of step {step} is corrupt")
            inputs = torch.randn(16, 4, generator=torch.Generator().manual_seed(step * 100 + rank))
            optimizer.zero_grad()
            torch.nn.functional.mse_loss(model(inputs), inputs.sum(1, keepdim=True).sin()).backward()
            optimizer.step()
            if rank == 0:
                state = {"model": model.state_dict(), "optimizer": optimizer.state_dict(), "step": step + 1}
                torch.save(state, buffer := io.BytesIO())
                checkpoint.save_sync(buffer.getvalue())
            dist.barrier()
        hosts = [""] * dist.get_world_size()
        dist.all_gather_object(hosts, socket.gethostname())
    finally:
        dist.destroy_process_group()
    print(f"rank {os.environ['RANK']} has finished")
    return torch.nn.utils.parameters_to_vector(model.parameters()).tolist(), hosts, first


@one.task
def on_one_node() -> tuple[list[float], list[str], int]:
    return fit()


@two.task(retries=1)
def on_two_nodes(gate: str = "", fail_at: int = -1) -> tuple[list[float], list[str], int]:
    return fit(gate, fail_at)


@two.task
def exits_slowly() -> str:
    """As while a driver frees a GPU: the main thread is a zombie, and the process cannot be reaped yet."""
    threading.Thread(target=lambda: (time.sleep(15), os._exit(0)), daemon=True).start()
    atexit.register(ctypes.CDLL(None).pthread_exit, None)
    return "trained"
