"""A client on a host of the cluster: `caller.py WHAT URL ...` prints JSON. KEY and AUTHORITY are variables."""

import json
import os
import ssl
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import httpx
from websockets.sync.client import connect

TLS = ssl.create_default_context(cafile=os.environ.get("AUTHORITY"))
HEADERS = {"Authorization": f"Bearer {os.environ['KEY']}"} if os.environ.get("KEY") else {}
client = httpx.Client(verify=TLS, headers=HEADERS, timeout=200)


def get(url):
    response = client.get(url)
    return {"status": response.status_code, "text": response.text, "headers": dict(response.headers)}


def protocols(url):
    began, body = time.monotonic(), os.urandom(50 << 20)
    with client.stream("GET", f"{url}/events?count=4") as response:
        events = [(line, time.monotonic() - began) for line in response.iter_lines() if line]
    with connect(f"{url.replace('http', 'ws', 1)}/upper", ssl=TLS, additional_headers=HEADERS) as connection:
        connection.send("ada")
        shouted = connection.recv()
    return {"events": events, "shouted": shouted, "echoed": client.post(f"{url}/echo", content=body).content == body}


def steady(url, log):
    """Until `log`.stop exists. Each answer is a line of `log`."""

    def repeat(seconds):
        while not Path(f"{log}.stop").exists():
            try:
                response = client.get(f"{url}/who?seconds={seconds}")
                answer = response.json() if response.is_success else {"failed": f"{response} {response.text}"}
            except httpx.HTTPError as error:
                answer = {"failed": repr(error)}
            with open(log, "a") as file:
                file.write(json.dumps(answer) + "\n")

    with ThreadPoolExecutor() as threads:
        return list(threads.map(repeat, (0.1, 0.3, 2)))


def listeners(path):
    """What each TCP listener of this host answers to a plain request, and to one with TLS."""
    rows = [row.split() for name in ("tcp", "tcp6") for row in Path("/proc/net", name).read_text().splitlines()[1:]]
    ports = {int(row[1][-4:], 16) for row in rows if row[3] == "0A" and row[7] == os.environ["OWNER"]}
    origins = [f"{scheme}://{host}" for scheme in ("http", "https") for host in ("127.0.0.1", os.uname()[1])]
    trusting = httpx.Client(verify=False, timeout=5)

    def answer(url):
        try:
            return trusting.get(url).text
        except httpx.HTTPError as error:
            return repr(error)

    with ThreadPoolExecutor(32) as threads:
        answers = list(threads.map(answer, [f"{origin}:{port}{path}" for origin in origins for port in {8080, *ports}]))
    return {"ports": sorted(ports), "answers": answers}


print(json.dumps(globals()[sys.argv[1]](*sys.argv[2:])))
