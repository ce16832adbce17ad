"""Two installations of `wingbeat serve` on one database and one storage."""

import asyncio
import json
import os

import pytest
from tests.ownership.sites import token
from tests.server.support import entries, until
from tests.support.commands import start_command

from wingbeat.apps.local.ports import free_port
from wingbeat.plugins.pod.owner import NAMESPACES
from wingbeat.server.kubernetes.home import namespace_home

pytestmark = [pytest.mark.kubernetes, pytest.mark.timeout(400)]


@pytest.fixture
def serve(kubeconfig, migrated_postgresql_url, tmp_path):
    """Starts a replica with an empty data folder, as a new pod has. Returns when it is ready or has exited."""
    started = []

    async def start(namespace, **more):
        folder, port = tmp_path / f"pod{len(started)}", free_port()
        settings = {"storage": tmp_path / "storage", "database": migrated_postgresql_url, "data_dir": folder}
        settings |= {"host": "127.0.0.1", "port": port, "data_port": 0, "endpoint": f"http://127.0.0.1:{port}"}
        settings |= {"kubeconfig": kubeconfig, "namespace": namespace, "database_actions": True, **more}
        variables = os.environ | {f"WINGBEAT_{name.upper()}": str(value) for name, value in settings.items()}
        with (log := folder.with_suffix(".log")).open("wb") as output:
            started.append(process := start_command(["wingbeat", "serve"], stdout=output, stderr=output, env=variables))
        await asyncio.to_thread(until, lambda: entries(log, "ready") or process.poll() is not None)
        return process, log

    yield start
    for process in started:
        if process.poll() is None:
            process.terminate()
        process.wait()


async def create(client, name):
    await client.request("POST", NAMESPACES.path(), body={"metadata": {"name": name}})
    return name


async def test_another_namespace_is_refused_and_its_takeover_stops_every_replica(serve, client, namespace):
    replicas = await asyncio.gather(serve(namespace), serve(namespace))
    other = await create(client, f"{namespace}-second")
    refused, log = await serve(other)
    said = log.read_text()
    assert refused.poll() == 4 and f"belong to namespace {namespace} (UID " in said and "settings.take_over=" in said
    assert [process.poll() for process, _ in replicas] == [None, None]

    _, log = await serve(other, take_over=token(said))
    await asyncio.to_thread(until, lambda: entries(log, "working"))
    for process, log in replicas:
        assert await asyncio.to_thread(process.wait, 60) == 4
        assert f"belongs to namespace {other} (UID " in log.read_text()


async def test_a_namespace_of_the_same_name_is_another_installation(client, namespace):
    name = await create(client, f"{namespace}-again")
    first = await namespace_home(client, name)
    deleted = json.loads(await client.request("DELETE", NAMESPACES.path(name=name)))
    await client.request("PUT", f"{NAMESPACES.path(name=name)}/finalize", body=deleted | {"spec": {"finalizers": []}})
    second = await namespace_home(client, await create(client, name))
    assert second.owner.home != first.owner.home and not second.is_gone(first.owner)
