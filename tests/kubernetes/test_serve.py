"""`wingbeat serve` and the unmodified `flyte` command: a run whose actions are pods."""

from __future__ import annotations

import asyncio
import json
import os
import re
import ssl
import subprocess
import sys
from collections.abc import AsyncIterator, Callable
from functools import partial
from pathlib import Path

import httpx
import pytest
import yaml
from tests.conformance.connector_server import PROGRAMS, connector_server
from tests.support.commands import run_command, start_command

from wingbeat.kubernetes import Client
from wingbeat.logs.archive import parse_line
from wingbeat.stores.kubernetes import TASKACTIONS

from .node import Node

pytestmark = [pytest.mark.kubernetes, pytest.mark.timeout(400)]

HELLO = Path(__file__).parents[2] / "examples" / "hello.py"


@pytest.fixture
def actions() -> str:
    """Where TaskActions are: in the cluster, or in the database."""
    return "cluster"


@pytest.fixture
def auth() -> str:
    """With --auth: the scheme of the endpoint for pods."""
    return ""


@pytest.fixture
def connector_port(unused_tcp_port_factory: Callable[[], int]) -> int:
    """Where the server is told that there is a connector server."""
    return unused_tcp_port_factory()


@pytest.fixture
async def flyte_command(
    client: Client,
    kubeconfig: Path,
    namespace: str,
    actions: str,
    auth: str,
    tmp_path: Path,
    unused_tcp_port_factory: Callable[[], int],
    connector_port: int,
) -> AsyncIterator[Callable[..., str]]:
    """Runs the command against a server of its own, with a node that runs pods as processes."""
    port = unused_tcp_port_factory()
    endpoint = f"http://127.0.0.1:{port}"
    options = {
        "storage": tmp_path / "storage",
        "endpoint": f"{auth or 'http'}://127.0.0.1:{port}",
        "namespace": namespace,
        "kubeconfig": kubeconfig,
        "host": "127.0.0.1",
        "port": port,
        "data-port": unused_tcp_port_factory(),
        "data-dir": tmp_path / "data",
        "queues": "gpu=1",
        "connectors": f"http://127.0.0.1:{connector_port}",
    }
    where = "--database-actions" if actions == "database" else "--no-database-actions"
    log = tmp_path / "serve.log"
    with log.open("wb") as output:
        server = start_command(
            ["wingbeat", "serve", where, *(f"--{k}={v}" for k, v in options.items())],
            stdout=output,
            stderr=output,
            env={**os.environ, "WINGBEAT_AUTH": str(bool(auth))},
        )
    node = asyncio.create_task(Node(client, namespace).run())
    config = {
        "admin": {"endpoint": endpoint, "insecure": True},
        "task": {"org": "local", "project": "default", "domain": "development"},
        "image": {"builder": "remote"},
    }
    (tmp_path / "flyte.yaml").write_text(yaml.safe_dump(config))

    def run(*arguments: str, folder: Path = HELLO.parent) -> str:
        command = ["flyte", "--config", tmp_path / "flyte.yaml", *arguments]
        environment = {**os.environ, "NO_COLOR": "1", "COLUMNS": "200"}
        environment |= {"SSL_CERT_FILE": str(tmp_path / "user" / "ca.pem")} if auth else {}
        done = run_command(command, cwd=folder, env=environment, timeout=200)
        assert done.returncode == 0, done.stdout + done.stderr
        return done.stdout

    try:
        async with asyncio.timeout(120), httpx.AsyncClient() as http:
            while True:
                assert server.poll() is None, log.read_text()
                try:
                    if (await http.get(endpoint + "/readyz")).status_code == 200:
                        break
                except httpx.TransportError:
                    pass
                await asyncio.sleep(0.1)
        if auth:
            add = ["users", "add", "member", "--endpoint", endpoint, "--data-dir", "data", "--folder", "user"]
            add += ["--role", "runner"]  # One namespace cannot limit a runner to a project.
            run_command(["wingbeat", *add], env=os.environ, cwd=tmp_path).check_returncode()
            (tmp_path / "user" / "config.yaml").replace(tmp_path / "flyte.yaml")
        yield run
    finally:
        node.cancel()
        await asyncio.gather(node, return_exceptions=True)
        server.terminate()
        server.wait()


@pytest.mark.parametrize("actions", ["cluster", "database"])
async def test_a_run_that_fans_out_gives_its_result(
    flyte_command: Callable[..., str], client: Client, namespace: str, actions: str, tmp_path: Path
) -> None:
    said = await asyncio.to_thread(flyte_command, "run", "--name", "squares", HELLO.name, "main", "--n", "3")
    assert "squares" in said
    async with asyncio.timeout(200):
        while "o0=5" not in (said := await asyncio.to_thread(flyte_command, "get", "io", "squares")):
            await asyncio.sleep(0.5)
    found = json.loads(await client.request("GET", TASKACTIONS.path(namespace)))["items"]
    assert bool(found) is (actions == "cluster")
    endpoint = yaml.safe_load((tmp_path / "flyte.yaml").read_text())["admin"]["endpoint"]
    async with httpx.AsyncClient(base_url=f"{endpoint}/wingbeat/v1/default/development", timeout=30) as console:
        for resource, text in {"actions": '"square"', "values": '"text":"5"', "capacity": '"gpu"'}.items():
            assert text in (await console.get(resource, params={"run": "squares"})).text


async def test_a_task_that_waits_for_a_run_leaves_it_its_slot(flyte_command: Callable[..., str]) -> None:
    run = ("run", "--name", "waits", "--queue", "gpu", "waits_for_run.py", "main", "--n", "21")
    await asyncio.to_thread(flyte_command, *run, folder=Path(__file__).with_name("programs"))
    async with asyncio.timeout(200):
        while "SUCCEEDED" not in (said := await asyncio.to_thread(flyte_command, "get", "run", "waits")):
            assert "FAILED" not in said
            await asyncio.sleep(0.5)
    assert "o0=42" in await asyncio.to_thread(flyte_command, "get", "io", "waits")


@pytest.mark.parametrize("auth", ["http", pytest.param("https", marks=pytest.mark.slow)])
async def test_with_auth_pods_have_a_credential_until_the_run_ends(flyte_command, tmp_path):
    authority = str(tmp_path / "user" / "ca.pem")
    run = ("run", "--name", "inside", "--env", f"SSL_CERT_FILE={authority}", "inside.py", "main", "--folder", tmp_path)
    await asyncio.to_thread(flyte_command, *run, folder=Path(__file__).parents[1] / "auth" / "programs")
    async with asyncio.timeout(200), httpx.AsyncClient(verify=ssl.create_default_context(cafile=authority)) as http:
        while not (tmp_path / "report").exists():
            await asyncio.sleep(0.1)
        endpoint = json.loads((tmp_path / "report").read_text())["endpoint"]
        get_project = partial(http.post, f"{endpoint}/flyteidl2.project.ProjectService/GetProject")
        assert [(await get_project(json={"id": id})).status_code for id in ("default", "other")] == [200, 403]
        assert parse_line(f"2026-01-01T00:00:00Z {endpoint}".encode()).text == endpoint.rpartition("/")[0] + "/***"
        (tmp_path / "go").touch()
        while (await get_project(json={"id": "default"})).status_code != 401:
            await asyncio.sleep(0.2)
    assert "o0=42" in await asyncio.to_thread(flyte_command, "get", "io", "inside")
    why = ["bash", "-c", f". user/activate && {sys.executable} -m wingbeat.cli why inside"]
    done = await asyncio.to_thread(subprocess.run, why, cwd=tmp_path, capture_output=True, text=True)
    assert "inside/a0" in done.stdout and "succeeded" in done.stdout, done.stderr


@pytest.mark.slow
async def test_a_task_of_a_connector_has_its_secret_and_its_log(
    flyte_command: Callable[..., str], connector_port: int, tmp_path: Path
) -> None:
    await asyncio.to_thread(flyte_command, "create", "secret", "nest-box-key", "--value", "twig-5Hb")
    with connector_server(connector_port, "nestbox", tmp_path / "c0.log"):
        run = partial(flyte_command, "run", "--name", "boxes", "nestbox.py", "main", folder=PROGRAMS)
        await asyncio.to_thread(run)
        async with asyncio.timeout(200):
            while "hatched" not in (said := await asyncio.to_thread(flyte_command, "get", "io", "boxes")):
                await asyncio.sleep(0.5)
    assert "3 hatched with twig-5Hb" in said
    table = await asyncio.to_thread(flyte_command, "get", "action", "boxes")
    (hatched,) = re.findall(r" nest_box .*? (\w{20,}) .*SUCCEEDED", table)
    assert "was watched" in await asyncio.to_thread(flyte_command, "get", "logs", "boxes", hatched)


async def test_project_settings_reach_the_pods_of_root_and_child(
    flyte_command: Callable[..., str], client: Client, namespace: str, tmp_path: Path
) -> None:
    api = f"/api/v1/namespaces/{namespace}"
    template = {"metadata": {"labels": {"from": "team"}}, "spec": {"containers": [{"name": "default", "image": "x"}]}}
    await client.request("POST", f"{api}/serviceaccounts", body={"metadata": {"name": "team"}})
    await client.request("POST", f"{api}/podtemplates", body={"metadata": {"name": "team"}, "template": template})
    settings = {
        "security.service_account": "team",
        "pod_template_name": "team",
        "task_resource.max.cpu": "100m",
        "task_resource.max.memory": "100Mi",
        "task_resource.min.storage": "2Gi",
    }
    (file := tmp_path / "settings.yaml").write_text(yaml.safe_dump(settings))
    await asyncio.to_thread(flyte_command, "edit", "settings", "--from-file", str(file))
    await asyncio.to_thread(flyte_command, "run", HELLO.name, "main", "--n", "1")
    async with asyncio.timeout(200):
        while len(pods := json.loads(await client.request("GET", f"{api}/pods"))["items"]) < 2:
            await asyncio.sleep(0.1)
    amounts = {"cpu": "100m", "memory": "100Mi", "ephemeral-storage": "2Gi"}
    for pod in pods:
        assert (pod["spec"]["serviceAccountName"], pod["metadata"]["labels"]["from"]) == ("team", "team")
        assert pod["spec"]["containers"][0]["resources"] == {"requests": amounts, "limits": amounts}
