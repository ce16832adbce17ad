import flyte
from arithmetic import square
from distributed import Client
from flyteplugins.dask import Dask, WorkerGroup

env = flyte.TaskEnvironment("on_dask", plugin_config=Dask(workers=WorkerGroup(number_of_workers=3)))
plain = flyte.TaskEnvironment("plain", depends_on=[env])


@env.task
async def squares() -> list[int]:
    client = Client()
    return [sum(client.gather(client.map(square, range(10)))), len(client.nthreads())]


@plain.task
async def main() -> list[int]:
    return await squares()
