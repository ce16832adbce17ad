"""Fan-out on a server with --auth against one without, in alternating rounds.

The first has `--isolation host`, so that only authentication differs.
"""

from __future__ import annotations

import subprocess

from benchmarks.fanout import fan_out
from benchmarks.serving import Server, folder
from benchmarks.table import Row


def log_in(server: Server) -> None:
    """Submit runs as a runner, over TLS."""
    client = server.home / "client"
    command = [server.programs / "wingbeat", "users", "add", "bench", "--folder", client, "--data-dir", server.data]
    subprocess.run(command, env=server.env, check=True, capture_output=True)
    (server.data / "flyte.yaml").write_text((client / "config.yaml").read_text())
    server.env["SSL_CERT_FILE"] = str(client / "ca.pem")
    server.headers = {"Authorization": f"Bearer {(client / 'key').read_text()}"}


def measure(*, quick: bool) -> tuple[list[Row], list[str]]:
    count, rounds = (40, 3) if quick else (200, 7)
    with (
        folder() as one,
        folder() as other,
        Server(one, "--auth", "--isolation", "host") as secured,
        Server(other) as plain,
    ):
        log_in(secured)
        results = {server: [fan_out(server, 4)] for server in (secured, plain)}
        for number in range(rounds):
            for server in (secured, plain) if number % 2 else (plain, secured):
                results[server].append(fan_out(server, count))
    rates = [[count / result["seconds"] for result in each[1:]] for each in results.values()]
    cpu = [[result["cpu"][0] / count * 1000 for result in each[1:]] for each in results.values()]
    rows = [
        Row(f"fan-out of {count} with --auth", "tasks/s", *rates, "without --auth", ">= 0.85"),
        Row("server's own CPU", "ms/task", *cpu, "without --auth"),
    ]
    return rows, ["The client uses TLS. Tasks authenticate over loopback without TLS, each in its own mount namespace."]
