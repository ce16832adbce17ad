"""Apps over TLS: with a given certificate, and with one of an authority of this computer."""

from __future__ import annotations

import asyncio
import contextlib
import datetime as dt
import json
import socket
import ssl

import h2.connection
import h2.events
import httpx
import msgspec
import pytest
import websockets
from dataplane_support import HELLO_HOST, HELLO_PATH, Planes, route, running, says

from wingbeat.apps.local.certificates import Authority
from wingbeat.apps.local.dataplane import DataPlaneUnavailable
from wingbeat.apps.local.envoy import EnvoyDataPlane
from wingbeat.apps.local.envoy import plane as envoy_plane

pytestmark = pytest.mark.real_start


def trusting(path: object) -> ssl.SSLContext:
    return ssl.create_default_context(cafile=str(path))


async def ask(planes: Planes, trust: ssl.SSLContext, host: str) -> str:
    """What a host name answers, its certificate checked."""
    async with httpx.AsyncClient(verify=trust, http2=True) as client:
        url = f"https://127.0.0.1:{planes.ingress.port}/"
        return (await client.get(url, headers={"host": host}, extensions={"sni_hostname": host})).text


async def test_an_authority_of_this_computer_vouches_for_each_app(planes: Planes) -> None:
    planes.ingress = msgspec.structs.replace(planes.ingress, authority=True)
    async with running(says("safe")) as port:
        plane = await planes.serve(port)
        trust = trusting(planes.folder / "authority.pem")
        assert await ask(planes, trust, HELLO_HOST) == "safe"
        await plane.set_routes([route(hosts=("shop.example.com",))])
        assert await ask(planes, trust, "shop.example.com") == "safe"
        with pytest.raises(httpx.ConnectError, match="not valid for"):
            await ask(planes, trust, "other.localhost")
        async with planes.client() as client:
            plain = await client.get("/a?b=c")
            assert (plain.status_code, plain.headers["location"]) == (308, f"https://{HELLO_HOST}/a?b=c")
            assert (await client.get(f"{planes.internal}{HELLO_PATH}/", headers={"host": "localhost"})).text == "safe"


@pytest.mark.parametrize("planes", [pytest.param(EnvoyDataPlane, id="envoy")], indirect=True)
async def test_a_new_server_keeps_the_names_in_the_certificate_until_it_knows_the_apps(planes: Planes) -> None:
    planes.ingress = msgspec.structs.replace(planes.ingress, authority=True)
    async with running(says("safe")) as port:
        first = await planes.serve(port)
        trust = trusting(planes.folder / "authority.pem")
        await first.close(keep=True)
        second = await planes.start()
        for _ in range(20):
            assert await ask(planes, trust, HELLO_HOST) == "safe"
        await second.set_routes([route(hosts=("shop.example.com",))])
        assert await ask(planes, trust, "shop.example.com") == "safe"


async def test_the_usual_port_is_not_written_into_the_address_with_https(planes: Planes) -> None:
    host = "127.0.0.43"
    try:
        socket.create_server((host, 443)).close()
    except OSError as error:
        pytest.skip(f"{host}:443 cannot be listened on: {error}")
    planes.ingress = msgspec.structs.replace(planes.ingress, host=host, port=443, authority=True)
    await planes.start(route())
    async with httpx.AsyncClient() as client:
        for name in (HELLO_HOST, f"{HELLO_HOST}:443"):
            plain = await client.get(f"http://{host}:443/a?b=c", headers={"host": name})
            assert (plain.status_code, plain.headers["location"]) == (308, f"https://{HELLO_HOST}/a?b=c")


async def test_a_given_certificate_is_used_and_taken_up_when_it_is_renewed(planes: Planes) -> None:
    given = planes.folder.parent / "given.pem"
    authority = Authority(planes.folder.parent / "theirs")
    given.write_text("".join(authority.certificate(["apps.example.com"], dt.datetime.now(dt.UTC))))
    planes.ingress = msgspec.structs.replace(planes.ingress, base_domain="apps.example.com", certificate=given)
    async with running(says("safe")) as port:
        plane = await planes.serve(port, hosts=("shop.example.com",))
        trust = trusting(authority.path)
        with pytest.raises(httpx.ConnectError, match="not valid for"):
            await ask(planes, trust, "shop.example.com")
        given.write_text("".join(authority.certificate(["shop.example.com"], dt.datetime.now(dt.UTC))))
        await plane.set_routes([route(hosts=("shop.example.com",))])
        while True:
            with contextlib.suppress(httpx.ConnectError):
                assert await ask(planes, trust, "shop.example.com") == "safe"
                break


async def test_a_certificate_that_is_none_is_said(planes: Planes) -> None:
    given = planes.folder.parent / "given.pem"
    for text in (None, "nonsense"):
        if text:
            given.write_text(text)
        planes.ingress = msgspec.structs.replace(planes.ingress, certificate=given)
        with pytest.raises(DataPlaneUnavailable, match=r"TLS: .*given\.pem"):
            await planes.start()


async def offers_websockets_over_http2(planes):
    """If so, a browser uses them, and sends no Sec-WebSocket-Key."""
    trust = trusting(planes.folder / "authority.pem")
    trust.set_alpn_protocols(["h2", "http/1.1"])
    reader, writer = await asyncio.open_connection("127.0.0.1", planes.ingress.port, ssl=trust)
    with contextlib.closing(writer):
        assert writer.get_extra_info("ssl_object").selected_alpn_protocol() == "h2"
        client, events = h2.connection.H2Connection(), []
        client.initiate_connection()
        writer.write(client.data_to_send())
        while not any(isinstance(event, h2.events.RemoteSettingsChanged) for event in events):
            events = client.receive_data(await reader.readexactly(1))
        return bool(client.remote_settings.enable_connect_protocol)


@pytest.mark.parametrize("proxies", [(), ("127.0.0.1",)])
async def test_a_browser_gets_http2_and_opens_websockets_over_http1(planes, proxies):
    async def greets(scope, receive, send):
        await send({"type": "websocket.accept"})
        await send({"type": "websocket.send", "text": "hello"})
        while (await receive())["type"] != "websocket.disconnect":
            pass

    planes.configure(authority=True, trusted_proxies=proxies)
    async with running(greets) as port:
        await planes.serve(port)
        assert not await offers_websockets_over_http2(planes)
        trust = trusting(planes.folder / "authority.pem")
        trust.set_alpn_protocols(["http/1.1"])
        async with websockets.connect(planes.path.replace("http", "wss"), ssl=trust, proxy=None) as connection:
            assert await connection.recv() == "hello"


@pytest.mark.parametrize("planes", [EnvoyDataPlane], indirect=True)
async def test_an_envoy_of_an_earlier_release_stops_offering_websockets_over_http2(planes, monkeypatch):
    listeners = envoy_plane.listeners

    def earlier(*arguments):
        return json.loads(json.dumps(listeners(*arguments)).replace('"allow_connect": false', '"allow_connect": true'))

    planes.configure(authority=True, workers=1)
    with monkeypatch.context() as patch:
        patch.setattr(envoy_plane, "listeners", earlier)
        await (await planes.start(route())).close(keep=True)
    process = (planes.folder / "process.json").read_text()
    assert await offers_websockets_over_http2(planes)
    await planes.start(route())
    async with asyncio.timeout(30):  # The workers get the new listener after the main thread has reported it.
        while await offers_websockets_over_http2(planes):
            await asyncio.sleep(0.01)
    assert (planes.folder / "process.json").read_text() == process
