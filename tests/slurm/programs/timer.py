"""For benchmarks/slurm_apps.py, on the login node. Each command prints seconds. AUTHORITY is a variable."""

import http.client
import os
import ssl
import statistics
import subprocess
import sys
import time
from urllib.parse import urlsplit


def connect(url):
    parts = urlsplit(url)
    if parts.scheme == "http":
        return http.client.HTTPConnection(parts.netloc, timeout=200), parts.path
    tls = ssl.create_default_context(cafile=os.environ["AUTHORITY"])
    return http.client.HTTPSConnection(parts.netloc, timeout=200, context=tls), parts.path


def timed(connection, path):
    began = time.perf_counter()
    connection.request("GET", path)
    response = connection.getresponse()
    assert response.status == 200 and b"job" in response.read(), response.status
    return time.perf_counter() - began


def latency(count, *urls):
    """The median of each, from alternating requests."""
    targets = [connect(url) for url in urls]
    rounds = [[timed(*target) for target in targets] for _ in range(int(count))]
    return map(statistics.median, zip(*rounds, strict=True))


def wake(url):
    return [timed(*connect(url))]


def by_hand(url, *sbatch):
    """From submitting a job to its first answer."""
    began = time.perf_counter()
    subprocess.run(sbatch, check=True, stdout=subprocess.DEVNULL)
    while True:
        try:
            timed(*connect(url))
            return [time.perf_counter() - began]
        except ConnectionRefusedError:
            time.sleep(0.02)


print(*globals()[sys.argv[1]](*sys.argv[2:]))
