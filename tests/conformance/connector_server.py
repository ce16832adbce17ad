"""The SDK's own connector server (`c0`) on the loopback address alone: `connector_server.py PORT MODULE`."""

from __future__ import annotations

import contextlib
import os
import pathlib
import subprocess
import sys
from collections.abc import Iterator, Mapping

PROGRAMS = pathlib.Path(__file__).parent / "programs"


@contextlib.contextmanager
def connector_server(
    port: int, module: str, said: pathlib.Path, env: Mapping[str, str] = os.environ, folder: pathlib.Path = PROGRAMS
) -> Iterator[None]:
    """One for the connectors in `module`, a program in `folder`. What it prints is in the file `said`."""
    with said.open("wb") as out:
        process = subprocess.Popen(
            [sys.executable, __file__, str(port), module],
            cwd=folder,
            env=env,
            stdout=out,
            stderr=subprocess.STDOUT,
        )
    try:
        yield
    finally:
        process.kill()
        process.wait()


def main(port: str, module: str) -> None:
    import grpc
    import prometheus_client
    from flyte._bin.connect import main as c0

    make_server, publish = grpc.aio.server, prometheus_client.start_http_server

    def server(*args, **kwargs):
        made = make_server(*args, **kwargs)
        add = made.add_insecure_port
        made.add_insecure_port = lambda address: add(address.replace("[::]", "127.0.0.1"))
        return made

    grpc.aio.server = server
    prometheus_client.start_http_server = lambda port: publish(0, addr="127.0.0.1")
    c0(["--port", port, "--modules", module])


if __name__ == "__main__":
    main(*sys.argv[1:])
