"""llama.cpp apps on one simulated GPU: time to first token, and the hand-over between two, beside doing it by hand.

Each of two apps has a generated model of 130 million parameters, on one CPU thread. A hand-over is a request to one
while the other, idle, holds the GPU.
"""

from __future__ import annotations

import contextlib
import os
import statistics
import subprocess
import sys
import time
from collections import defaultdict
from collections.abc import Iterator
from pathlib import Path

import httpx
import psutil

from benchmarks.serving import Server, folder, free_port
from benchmarks.table import Row

ROOT = Path(__file__).parent.parent
BIRDS, SIZE = ("wren", "lark"), ("--layers", "30", "--width", "576")
"""130 million parameters, in 260 MB."""
REQUEST = {"prompt": "Who?", "n_predict": 1, "stream": True, "cache_prompt": False}


def first_token(client: httpx.Client, url: str) -> float:
    """Milliseconds."""
    begin = time.monotonic()
    with client.stream("POST", f"{url}/completion", json=REQUEST) as response:
        arrivals = [time.monotonic() for _ in response.raise_for_status().iter_bytes()]
    return (arrivals[0] - begin) * 1000


@contextlib.contextmanager
def by_hand(client: httpx.Client, command: list[str], env: dict[str, str]) -> Iterator[None]:
    """Starts a model server, and enters when it has produced a token."""
    url = f"http://127.0.0.1:{(port := free_port())}"
    with subprocess.Popen([*command, "--threads", "1", "--port", str(port)], env=env, stderr=subprocess.DEVNULL) as it:
        try:
            while it.poll() is None:
                with contextlib.suppress(httpx.TransportError):
                    if client.get(f"{url}/health").is_success:
                        break
                time.sleep(0.01)
            first_token(client, url)
            yield
        finally:
            it.terminate()


def replica_url(server: Server) -> str:
    (process,) = (x for x in map(psutil.Process, server.processes()) if x.name() == "llama-server")
    return next(f"http://127.0.0.1:{x.laddr.port}" for x in process.net_connections() if x.status == "LISTEN")


def measure(*, quick: bool) -> tuple[list[Row], list[str]]:
    path = subprocess.check_output([sys.executable, ROOT / "scripts/serving_environment.py"], text=True).strip()
    programs, port = Path(path.split(os.pathsep)[0]), free_port()
    urls = [f"http://127.0.0.1:{port}/_app/default/development/{name}" for name in BIRDS]
    times: dict[str, list[float]] = defaultdict(list)
    with folder() as home, httpx.Client(timeout=120, headers={"connection": "close"}) as client:
        server = Server(home, "--python", str(programs / "python"), "--apps-port", str(port), "--pass-env", "PATH")
        server.env |= {"PATH": f"{path}{os.pathsep}{server.env['PATH']}", "CUDA_VISIBLE_DEVICES": "0"}
        with server:
            for name in BIRDS:
                train = ("run", "--follow", "--name", name, "birds.py", "train", "--word", name, *SIZE)
                for words in (train, ("serve", "birds.py", name)):
                    command = [programs / "flyte", "--config", server.data / "flyte.yaml", *words]
                    subprocess.check_output(
                        command, env=server.env, cwd=ROOT / "tests/serving/programs", stderr=subprocess.STDOUT
                    )
            old, new = (str(file) for file in server.data.rglob("weights.gguf") if not file.is_symlink())
            for number in range(1 if quick else 5):
                time.sleep(2)
                times["hand-over"].append(first_token(client, url := urls[number % 2]))
                direct = replica_url(server)
                pairs = [(first_token(client, url), first_token(client, direct)) for _ in range(10)]
                for name, each in zip(("ingress", "direct"), zip(*pairs, strict=True), strict=True):
                    times[name].append(statistics.median(each))
                for program in ("llama-cpp-fserve", "llama-server"):
                    with by_hand(client, [program, "--model", old], server.env):
                        begin = time.monotonic()
                    with by_hand(client, [program, "--model", new], server.env):
                        times[program].append((time.monotonic() - begin) * 1000)
    hand_over = "hand-over, to the first token", "ms", times["hand-over"]
    return [
        Row("time to first token", "ms", times["ingress"], times["direct"], "the replica's own port", "<= 1.1"),
        Row(*hand_over, times["llama-cpp-fserve"], "stop and start of the plugin's command", "<= 1.2"),
        Row(*hand_over, times["llama-server"], "stop and start of llama-server alone", "<= 1.2"),
    ], []
