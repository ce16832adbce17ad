"""Signing in to a server with `--auth`."""

from __future__ import annotations

import subprocess

from benchmarks.serving import Server


def log_in(server: Server) -> None:
    """Submit runs as a runner, over TLS."""
    client = server.home / "client"
    command = [server.programs / "wingbeat", "users", "add", "bench", "--folder", client, "--data-dir", server.data]
    subprocess.run(command, env=server.env, check=True, capture_output=True)
    (server.data / "flyte.yaml").write_text((client / "config.yaml").read_text())
    server.env["SSL_CERT_FILE"] = str(client / "ca.pem")
    server.headers = {"Authorization": f"Bearer {(client / 'key').read_text()}"}
