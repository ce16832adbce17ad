"""A fan-out in Dask, with a process for each CPU; prints what it took. `peer_dask.py processes N`."""

import json
import os
import sys
import time

import distributed
from distributed import Client, LocalCluster
from workload import work

COUNT = int(sys.argv[2])


def one(i: int) -> int:
    return work(i)


def wide(client: Client, count: int) -> float:
    begin = time.monotonic()
    total = sum(client.gather([client.submit(one, i, pure=False) for i in range(count)]))
    assert total == count * (count - 1) // 2
    return time.monotonic() - begin


if __name__ == "__main__":
    with (
        LocalCluster(n_workers=os.cpu_count(), threads_per_worker=1, dashboard_address=None) as cluster,
        Client(cluster) as client,
    ):
        wide(client, 2 * (os.cpu_count() or 1))
        print("RESULT " + json.dumps({"seconds": wide(client, COUNT), "version": distributed.__version__}))
