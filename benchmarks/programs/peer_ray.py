"""A fan-out in Ray, with a process for each CPU; prints what it took. `peer_ray.py processes N`."""

import json
import os
import sys
import time

import ray
from workload import work

COUNT = int(sys.argv[2])


@ray.remote
def one(i: int) -> int:
    return work(i)


def wide(count: int) -> float:
    begin = time.monotonic()
    total = sum(ray.get([one.remote(i) for i in range(count)]))
    assert total == count * (count - 1) // 2
    return time.monotonic() - begin


if __name__ == "__main__":
    ray.init(
        num_cpus=os.cpu_count(),
        include_dashboard=False,
        object_store_memory=100 << 20,
        logging_level="ERROR",
        _node_ip_address="127.0.0.1",
        _temp_dir=os.environ["HOME"] + "/ray",
    )
    wide(2 * (os.cpu_count() or 1))
    print("RESULT " + json.dumps({"seconds": wide(COUNT), "version": ray.__version__}))
    ray.shutdown()
