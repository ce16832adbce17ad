"""A fan-out in Prefect; prints what the tasks of one flow took. `peer_prefect.py inprocess|process|coldpool N`."""

import json
import os
import sys
import time

import prefect
from prefect import flow, task
from prefect.cache_policies import NO_CACHE
from prefect.task_runners import ProcessPoolTaskRunner, ThreadPoolTaskRunner
from workload import work

KIND, COUNT = sys.argv[1], int(sys.argv[2])
RUNNER = ThreadPoolTaskRunner() if KIND == "inprocess" else ProcessPoolTaskRunner(max_workers=os.cpu_count())


@task(cache_policy=NO_CACHE)
def one(i: int) -> int:
    return work(i)


@flow(task_runner=RUNNER)
def wide(count: int) -> float:
    if KIND != "coldpool":  # a pool lives for one flow run; here its start is left out
        for _ in range(3):
            one.map(range(4 * os.cpu_count())).result()
    begin = time.monotonic()
    total = sum(future.result() for future in [one.submit(i) for i in range(count)])
    assert total == count * (count - 1) // 2
    return time.monotonic() - begin


if __name__ == "__main__":
    print("RESULT " + json.dumps({"seconds": wide(COUNT), "version": prefect.__version__}))
