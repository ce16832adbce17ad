"""A replica that a rollout has replaced must not reconcile with its old settings while Services still route to it."""

import asyncio
import json
import subprocess
import sys

import httpx
import pytest

from wingbeat.kubernetes.election import FLYTE_LEASE, LEASES

pytestmark = [pytest.mark.kubernetes, pytest.mark.timeout(200)]


async def test_a_terminating_replica_serves_requests_but_does_not_lead(
    client, kubeconfig, namespace, tmp_path, unused_tcp_port_factory
):
    port, log = unused_tcp_port_factory(), tmp_path / "log"
    options = {
        "storage": tmp_path / "storage",
        "endpoint": f"http://127.0.0.1:{port}",
        "namespace": namespace,
        "kubeconfig": kubeconfig,
        "host": "127.0.0.1",
        "port": port,
        "data-port": unused_tcp_port_factory(),
        "data-dir": tmp_path / "data",
        "shutdown-delay": 600,
    }
    command = [sys.executable, "-m", "wingbeat.cli", "serve", *(f"--{key}={value}" for key, value in options.items())]

    async def leader():
        return json.loads(await client.request("GET", LEASES.path(namespace, FLYTE_LEASE)))["spec"]["holderIdentity"]

    with log.open("wb") as output:
        server = subprocess.Popen(command, stdout=output, stderr=output)
    try:
        async with asyncio.timeout(120), httpx.AsyncClient(base_url=options["endpoint"]) as http:
            while '"working"' not in log.read_text():
                assert server.poll() is None, log.read_text()
                await asyncio.sleep(0.1)
            assert await leader()
            server.terminate()
            while await leader():
                await asyncio.sleep(0.1)
            listed = await http.post("/flyteidl2.project.ProjectService/ListProjects", json={})
            assert (listed.status_code, (await http.get("/readyz")).status_code) == (200, 200)
    finally:
        server.kill()
        server.wait()
