import flyte
from busy import stay
from distributed import Client
from flyteplugins.dask import Dask, WorkerGroup

env = flyte.TaskEnvironment("dask", plugin_config=Dask(workers=WorkerGroup(number_of_workers=1)))


@env.task
def main() -> None:
    assert Client().submit(abs, -1).result() == 1
    stay()
