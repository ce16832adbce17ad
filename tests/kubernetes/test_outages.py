"""Outages of the API server, which a TCP proxy in front of the real one plays."""

import asyncio
import contextlib
import json
import subprocess
import sys
from pathlib import Path
from urllib.parse import urlsplit

import httpx
import pytest
from tests.server.support import entries
from tests.support.commands import run_command

from wingbeat.execution.credentials import Workload
from wingbeat.kubernetes import FLYTE_LEASE, Client, Election, load_credentials
from wingbeat.kubernetes.election import LEASES
from wingbeat.plugins.pod.watch import PODS
from wingbeat.server.kubernetes import shared_keys
from wingbeat.server.kubernetes.workloads import workload_checks
from wingbeat.stores import Unavailable

pytestmark = [pytest.mark.kubernetes, pytest.mark.timeout(300)]


class Proxy:
    def __init__(self, target):
        self.target, self.up, self.writers, self.stalled = target, True, [], set()

    def cut(self):
        self.up = False
        for writer in self.writers:
            writer.transport.abort()

    def stall(self):
        """Open connections drop their data from now on. New ones work."""
        self.stalled.update(self.writers)

    async def serve(self, reader, writer):
        async def copy(source, sink):
            with contextlib.closing(sink), contextlib.suppress(OSError):
                while data := await source.read(65536):
                    if writer not in self.stalled:
                        sink.write(data)

        if not self.up:
            writer.transport.abort()
            return
        self.writers.append(writer)
        answers, requests = await asyncio.open_connection(self.target.hostname, self.target.port)
        await asyncio.gather(copy(reader, requests), copy(answers, writer))


@pytest.fixture
async def proxy(kubeconfig, tmp_path):
    config = json.loads(kubeconfig.read_text())
    cluster = config["clusters"][0]["cluster"]
    it = Proxy(urlsplit(cluster["server"]))
    async with await asyncio.start_server(it.serve, "127.0.0.1", 0) as server:
        it.port = server.sockets[0].getsockname()[1]
        cluster["server"] = f"https://127.0.0.1:{it.port}"
        it.kubeconfig = tmp_path / "kubeconfig"
        it.kubeconfig.write_text(json.dumps(config))
        async with Client(load_credentials(it.kubeconfig)) as it.client:
            yield it
        it.cut()


async def until(check):
    async with asyncio.timeout(120):
        while True:
            found = check()
            if found := (await found if asyncio.iscoroutine(found) else found):
                return found
            await asyncio.sleep(0.1)


@pytest.mark.slow
async def test_serve_starts_answers_and_leads_again_through_outages(
    proxy, client, namespace, tmp_path, unused_tcp_port_factory
):
    port, log = unused_tcp_port_factory(), tmp_path / "log"
    endpoint = f"http://127.0.0.1:{port}"
    options = {"storage": tmp_path / "storage", "data-dir": tmp_path / "data", "endpoint": endpoint, "port": port}
    options |= {"host": "127.0.0.1", "namespace": namespace, "kubeconfig": proxy.kubeconfig}
    options |= {"data-port": unused_tcp_port_factory(), "webhook-port": 0}
    command = [sys.executable, "-m", "wingbeat.cli", "serve", "--database-actions"]

    def logged(event, times=1):
        assert server.poll() is None, log.read_text()
        return len(entries(log, event)) >= times

    async def create_run(name):
        container = {"image": "example/image:1", "args": ["a0"]}
        id = {"org": "local", "project": "default", "domain": "development"}
        template = {"id": {**id, "name": "t", "version": "1"}, "type": "container", "container": container}
        request = {"runId": {**id, "name": name}, "taskSpec": {"taskTemplate": template}, "inputs": {}}
        answer = await http.post("/flyteidl2.workflow.RunService/CreateRun", json=request)
        assert answer.status_code == 200, answer.text

    async def pods(count):
        return len(json.loads(await client.request("GET", PODS.path(namespace)))["items"]) == count

    proxy.cut()
    with log.open("wb") as output:
        server = subprocess.Popen([*command, *(f"--{k}={v}" for k, v in options.items())], stdout=output, stderr=output)
    try:
        async with httpx.AsyncClient(base_url=endpoint, timeout=60) as http:
            await until(lambda: logged("ready") and logged("dependency is down"))
            ready = await http.get("/readyz")
            assert ready.status_code == 200 and "degraded: api server" in ready.text
            assert 'wingbeat_dependency_up{dependency="api server"} 0' in (await http.get("/metrics")).text
            await create_run("first")
            proxy.up = True
            await until(lambda: pods(1))

            proxy.cut()
            await until(lambda: logged("standing by"))
            assert (await http.get("/readyz")).status_code == 200
            assert "wingbeat_leader 0" in (await http.get("/metrics")).text
            await create_run("second")
            variables = {"WINGBEAT_ENDPOINT": endpoint, "HOME": str(tmp_path)}
            why = await asyncio.to_thread(run_command, ["wingbeat", "why", "second"], env=variables, cwd=tmp_path)
            assert why.returncode == 0 and "second/a0" in why.stdout, why.stderr
            proxy.up = True
            await until(lambda: logged("working", 2))
            await until(lambda: pods(2))
            assert 'wingbeat_actions_live{state="Queued"} 2' in (await http.get("/metrics")).text
    finally:
        server.terminate()
        await asyncio.to_thread(server.wait)
    assert server.returncode == 0 and not entries(log, "background loop failed"), log.read_text()


async def test_one_stalled_connection_does_not_cost_the_lease(proxy, client, namespace):
    now = 0.0  # Only the real timeout of one try passes.
    election = Election(proxy.client, namespace=namespace, identity="a_1", every=0, renew_within=3, clock=lambda: now)
    await election.acquire()
    await asyncio.gather(*(proxy.client.request("GET", "/version") for _ in range(8)))
    proxy.stall()
    path = LEASES.path(namespace, FLYTE_LEASE)
    before = await client.request("GET", path)
    holding = asyncio.create_task(election.hold())

    async def renewed():
        return await client.request("GET", path) != before

    await until(renewed)
    holding.cancel()
    assert election.leading
    assert len(proxy.writers) > len(proxy.stalled), "on a new connection"


async def test_a_watch_has_tcp_keepalive(proxy, client, namespace):
    await client.request("POST", f"/api/v1/namespaces/{namespace}/configmaps", body={"metadata": {"name": "a"}})
    watch = proxy.client.lines(f"/api/v1/namespaces/{namespace}/configmaps", {"watch": "1"}, silence=60)
    async with contextlib.aclosing(watch):
        await anext(watch)

        def timers():
            rows = [row.split() for row in Path("/proc/net/tcp").read_text().splitlines()]
            return [row[5][:2] for row in rows if row[2].endswith(f":{proxy.port:04X}") and row[3] == "01"]

        await until(lambda: timers() == ["02"])


async def test_only_a_replica_that_has_copied_the_keys_starts_without_them(proxy, namespace, tmp_path, monkeypatch):
    monkeypatch.setattr(shared_keys, "RETRY_SECONDS", 0.01)
    await shared_keys.ensure_keys(proxy.client, namespace, tmp_path / "old", auth=True)
    proxy.cut()
    await shared_keys.ensure_keys(proxy.client, namespace, tmp_path / "old", auth=True)
    sent = proxy.client.requests["GET"]
    new = asyncio.create_task(shared_keys.ensure_keys(proxy.client, namespace, tmp_path / "new", auth=True))
    await until(lambda: proxy.client.requests["GET"] > sent + 1)
    proxy.up = True
    await new
    assert (tmp_path / "new/secrets.key").read_bytes() == (tmp_path / "old/secrets.key").read_bytes()


async def test_the_credential_of_a_known_shared_pod_outlasts_an_outage(proxy, client, namespace):
    pod = {"metadata": {"name": "known"}, "spec": {"containers": [{"name": "a", "image": "a"}]}}
    await client.request("POST", PODS.path(namespace), body=pod)
    valid = workload_checks(None, proxy.client, namespace)["pod"]
    assert await valid(Workload("pod", "local", "p", "d", "known"))
    proxy.cut()
    assert await valid(Workload("pod", "local", "p", "d", "known"))
    with pytest.raises(Unavailable):
        await valid(Workload("pod", "local", "p", "d", "unknown"))
