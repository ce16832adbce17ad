"""A trivial Ray Serve app; prints the median seconds, times N. `peer_ray_serve.py request|wake[-haproxy] N`."""

import http.client
import json
import os
import statistics
import sys
import time

WAKE, COUNT = sys.argv[1].startswith("wake"), int(sys.argv[2])
if sys.argv[1].endswith("-haproxy"):  # Ray reads these when it is imported.
    os.environ.update(RAY_SERVE_ENABLE_HA_PROXY="1", RAY_SERVE_THROUGHPUT_OPTIMIZED="1")

import ray  # noqa: E402
from ray import serve  # noqa: E402

SCALING = {"min_replicas": 0, "downscale_delay_s": 0, "upscale_delay_s": 0, "metrics_interval_s": 0.2}


@serve.deployment(
    logging_config={"enable_access_log": False},
    **({"autoscaling_config": {**SCALING, "look_back_period_s": 1}} if WAKE else {}),
)
async def hello(request: object) -> str:
    return "hello"


def timed() -> float:
    while WAKE and serve.status().applications["default"].deployments["hello"].replica_states:
        time.sleep(0.2)
    begin = time.monotonic()
    connection = http.client.HTTPConnection("127.0.0.1", 8000)
    connection.request("GET", "/")
    assert connection.getresponse().read() == b"hello"
    connection.close()
    return time.monotonic() - begin


if __name__ == "__main__":
    options = {"include_dashboard": False, "object_store_memory": 100 << 20, "logging_level": "ERROR"}
    ray.init(**options, _node_ip_address="127.0.0.1", _temp_dir=os.environ["HOME"] + "/ray")
    serve.run(hello.bind())
    time.sleep(5)  # Until HAProxy has been reloaded with the replica, requests go through a slower fallback proxy.
    _, *times = (timed() for _ in range(COUNT + 1))
    print("RESULT " + json.dumps({"seconds": statistics.median(times) * COUNT, "version": ray.__version__}))
    ray.shutdown()
