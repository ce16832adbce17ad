"""Plugins, the settings file, tracing, supervision and retention under `wingbeat serve` and `wingbeat controller`."""

import asyncio
import contextlib
import json
import os
from functools import partial

import pytest
from flyteidl2.task.common_pb2 import Inputs
from tests.conformance.test_plugins import EXAMPLE
from tests.server.support import (
    CONTROL_LOOPS,
    LEADER_LOOPS,
    assert_traced,
    configured,
    crash_every_loop,
    entries,
    until,
)
from tests.support.commands import run_command, start_command

from wingbeat.apps.local.ports import free_port
from wingbeat.kubernetes import Election
from wingbeat.server.kubernetes.podlogs import PODS
from wingbeat.stores.kubernetes import TASKACTIONS

from .node import Node
from .world import idle_world

pytestmark = [pytest.mark.kubernetes, pytest.mark.timeout(400)]


@pytest.fixture
def spans(tmp_path, monkeypatch):
    with configured(tmp_path) as (variables, received):
        for name, value in variables.items():
            monkeypatch.setenv(name, value)
        yield received


@pytest.fixture
def running(spans, kubeconfig, namespace, tmp_path):
    """Starts a server that takes all of its settings from the file."""
    config, log = tmp_path / "settings.yaml", tmp_path / "server.log"
    shared = config.read_text()

    @contextlib.asynccontextmanager
    async def run(command, **settings):
        settings |= {"host": "127.0.0.1", "kubeconfig": kubeconfig, "namespace": namespace}
        settings["storage"] = tmp_path / "storage"
        config.write_text(shared + "".join(f"{name}: {value}\n" for name, value in settings.items()))
        with log.open("wb") as output:
            process = start_command(["wingbeat", command], stdout=output, stderr=output)
        try:
            await asyncio.to_thread(until, lambda: entries(log, "ready") or process.poll() is not None)
            yield process.pid, log
        finally:
            process.terminate()
            await asyncio.to_thread(process.wait)
            print(log.read_text())
        assert process.returncode == 0

    return run


async def logged(log, event):
    return await asyncio.to_thread(until, partial(entries, log, event))


async def command(*words):
    done = await asyncio.to_thread(run_command, words, env=dict(os.environ), cwd=EXAMPLE)
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


async def test_controller(running, spans, client, namespace, flyte, tmp_path, unused_tcp_port):
    server = running("controller", endpoint=flyte.address, port=unused_tcp_port, keep_runs="1d")
    async with idle_world(client, namespace, tmp_path) as world, server as (pid, log):
        await logged(log, "working")
        assert entries(log, "ignoring settings that only other commands use: keep_runs")
        loops, _ = await asyncio.to_thread(crash_every_loop, pid, log)
        assert loops >= LEADER_LOOPS | {"pod watch", "shared pods"} and not loops & CONTROL_LOOPS

        (tmp_path / "letter").write_text("dear owl")
        inputs = Inputs()
        inputs.literals.add(name="path").value.scalar.primitive.string_value = str(tmp_path / "letter")
        await world.storage.put(world.storage.join("in", "inputs.pb"), inputs.SerializeToString())
        await world.create(task_type="file-sensor")
        await asyncio.to_thread(assert_traced, spans, attempts=1)
        (outputs,) = (tmp_path / "storage").rglob("outputs.pb")
        assert b"dear owl" in outputs.read_bytes()
        assert await world.pods() == []


@pytest.mark.parametrize("removal", ["prune", pytest.param("retention", marks=pytest.mark.slow)])
async def test_serve(running, spans, client, namespace, tmp_path, unused_tcp_port_factory, removal):
    """`prune` runs with TaskActions as custom resources, and `retention` with them in the database."""
    port = unused_tcp_port_factory()
    endpoint = f"http://127.0.0.1:{port}"
    settings = {"endpoint": endpoint, "port": port, "data_port": unused_tcp_port_factory()}
    server = partial(running, "serve", **settings, data_dir=tmp_path / "data", database_actions=removal == "retention")
    (tmp_path / "letter").write_text("dear owl")
    (tmp_path / "flyte.yaml").write_text(
        f"admin: {{endpoint: '{endpoint}', insecure: true}}\nimage: {{builder: remote}}\n"
        "task: {org: local, project: default, domain: development}\n"
    )
    flyte = partial(command, "flyte", "--config", tmp_path / "flyte.yaml")

    async def objects(kind):
        return json.loads(await client.request("GET", kind.path(namespace)))["items"]

    async def assert_removed():
        assert "letters1" not in await flyte("--output-format", "json", "get", "run")
        assert list((tmp_path / "storage").rglob("outputs.pb")) == []
        assert await objects(TASKACTIONS) == []
        async with asyncio.timeout(60):
            # This API server runs no garbage collector, which would delete the pods that a TaskAction owns.
            while [pod for pod in await objects(PODS) if pod["metadata"]["ownerReferences"][0]["kind"] != "TaskAction"]:
                await asyncio.sleep(0.1)

    node = asyncio.create_task(Node(client, namespace).run())
    try:
        async with server() as (pid, log):
            await logged(log, "working")
            loops, _ = await asyncio.to_thread(crash_every_loop, pid, log)
            assert loops >= LEADER_LOOPS | CONTROL_LOOPS | {"pod watch"}
            await flyte("run", "--name", "letters1", "workflow.py", "main", "--path", tmp_path / "letter")
            await asyncio.to_thread(assert_traced, spans, attempts=2)
            assert "DEAR OWL" in await flyte("get", "io", "letters1")
            assert "letters1" in await flyte("--output-format", "json", "get", "run")
            if removal == "prune":
                assert "1 run with" in await command("wingbeat", "prune", "letters1", "--yes", "--endpoint", endpoint)
                return await assert_removed()

        other = Election(client, namespace=namespace, identity="other", lasts=300)
        await other.acquire()
        async with server(keep_runs="0s") as (pid, log):
            loops, _ = await asyncio.to_thread(crash_every_loop, pid, log)
            everywhere = {"data process", "staging sweep", "app records", "app history", "dependency probe"}
            assert loops == everywhere | {"owner check"}, "a standby runs no leader-only loop"
            await other.release()
            assert [line["runs"] for line in await logged(log, "pruned")] == [1]
            await assert_removed()
    finally:
        node.cancel()
        await asyncio.gather(node, return_exceptions=True)


async def test_serve_starts_with_the_app_gateway(running, tmp_path):
    ports = {name: free_port() for name in ("port", "data_port", "apps_gateway_port")}
    urls = {"endpoint": f"http://127.0.0.1:{ports['port']}", "apps_url": "http://apps.example.com"}
    async with running("serve", data_dir=tmp_path / "data", apps_guard_image="wingbeat:1", **urls, **ports) as (_, log):
        assert entries(log, "ready")


@pytest.mark.parametrize(
    ("command", "pods", "events"),
    [
        ("controller", "{}", None),
        ("controller", "replay: true", False),
        ("serve", "{}", True),
        ("serve", "replay: false", None),
    ],
)
async def test_pods_get_the_replay_hooks_under_serve_unless_a_setting_says_otherwise(
    running, client, namespace, flyte, tmp_path, unused_tcp_port, command, pods, events
):
    """`events` is None for a pod without the hooks."""
    (tmp_path / "pods.yaml").write_text(pods)
    own = {"endpoint": flyte.address, "port": unused_tcp_port, "data_port": 0, "data_dir": tmp_path / "data"}
    async with idle_world(client, namespace, tmp_path) as world, running(command, pods=tmp_path / "pods.yaml", **own):
        await world.create()
        (container,) = (await world.pod())["spec"]["containers"]
    launch = next((each["value"] for each in container["env"] if each["name"] == "_WINGBEAT_LAUNCH"), "{}")
    assert (container["args"][0], json.loads(launch).get("events")) == ("a0" if events is None else "python3", events)
