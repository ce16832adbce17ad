"""The tunnel of a job, on loopback and without a cluster."""

import asyncio
import contextlib
import socket

import pytest

from wingbeat.apps.local.certificates import keep_self_signed
from wingbeat.slurm.node import tunnel
from wingbeat.slurm.node.protocol import AppsRoute

ROUTE = AppsRoute("login", 30083, "", "PATTERN", "http://127.0.0.1:30082")


@pytest.fixture
def certificate(tmp_path):
    return keep_self_signed(tmp_path / "apps.pem", "apps")


@contextlib.asynccontextmanager
async def tunnelled(certificate, presented):
    """An echo server that wants `certificate`, behind a forwarder. Yields the forwarder's port."""

    async def echo(reader, writer):
        with contextlib.closing(writer):
            while data := await reader.read(1 << 16):
                writer.write(data)
                await writer.drain()

    server = await asyncio.start_server(echo, "127.0.0.1", 0, ssl=tunnel.tls_context(certificate, server=True))
    listener = socket.create_server(("127.0.0.1", 0))
    forwarder = await tunnel.forward(listener, *server.sockets[0].getsockname(), presented)
    with contextlib.closing(server), contextlib.closing(forwarder):
        yield listener.getsockname()[1]


async def test_a_tunnel_carries_more_than_its_buffers_hold(certificate):
    body = bytes(range(256)) * 40_000
    async with tunnelled(certificate, certificate) as port:
        reader, writer = await asyncio.open_connection("127.0.0.1", port)
        with contextlib.closing(writer):
            writer.write(body)
            assert await reader.readexactly(len(body)) == body


async def test_another_servers_certificate_gets_nothing(certificate, tmp_path):
    async with tunnelled(certificate, keep_self_signed(tmp_path / "other.pem", "apps")) as port:
        reader, writer = await asyncio.open_connection("127.0.0.1", port)
        with contextlib.closing(writer):
            assert await reader.read() == b""


async def test_another_users_connection_is_refused(certificate, monkeypatch):
    monkeypatch.setattr("os.geteuid", lambda: 54321)
    async with tunnelled(certificate, certificate) as port:
        reader, writer = await asyncio.open_connection("127.0.0.1", port)
        with contextlib.closing(writer):
            assert (await reader.read()).startswith(b"HTTP/1.1 403")


def test_a_launch_finds_apps_through_its_own_node_unless_it_has_another_pattern():
    ours, theirs = {"PATTERN": "http://127.0.0.1:30082/_app/a/b/{app_fqdn}"}, {"PATTERN": "http://apps/{app_fqdn}"}
    with tunnel.listen_for_apps(ROUTE, ours) as listener, tunnel.listen_for_apps(ROUTE, theirs):
        assert ours == {"PATTERN": f"http://127.0.0.1:{listener.getsockname()[1]}/_app/a/b/{{app_fqdn}}"}
    assert theirs == {"PATTERN": "http://apps/{app_fqdn}"}
