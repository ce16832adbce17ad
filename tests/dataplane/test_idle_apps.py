"""Idle apps whose routes Envoy does not have behave like those whose routes it has."""

import asyncio
import json
import ssl
from unittest import mock

import grpc
import httpx
import pytest
import websockets
from dataplane_support import HELLO, HELLO_HOST, HELLO_PATH, mirror, route, running, says

from wingbeat.apps.backend import AppId, Share
from wingbeat.apps.local import forward_auth
from wingbeat.apps.local.callers import caller_address
from wingbeat.apps.local.envoy import EnvoyDataPlane, resuming, working_set
from wingbeat.apps.local.forward_auth import APP_COOKIE, AuthResponse
from wingbeat.apps.local.wording import KEY_COOKIE, KEY_HEADER

pytestmark = pytest.mark.parametrize("planes", [EnvoyDataPlane], ids=["envoy"], indirect=True)
LOCKED = {"requires_auth": True, "keys": {"secret": "ci"}}


@pytest.fixture(autouse=True)
def no_idle_apps_in_envoy(monkeypatch):
    monkeypatch.setattr(working_set, "MAX_IDLE", 0)


def app(name):
    return AppId("org", "shop", "development", name)


def configuration(planes):
    """Each write gives a file a new version."""
    return {name: (planes.folder / f"{name}.json").read_text() for name in ("public", "internal", "clusters")}


async def wake(plane, request, port, revision=1):
    response = asyncio.ensure_future(request)
    while not (await plane.load(HELLO)).held:
        assert not response.done(), response.result()
        await asyncio.sleep(0.01)
    await plane.set_endpoints(HELLO, revision, [port])
    return await response


async def unload(planes, plane):
    await plane.set_endpoints(HELLO, 1, [])
    while (await plane.load(HELLO, fresh=True)).in_flight:
        await asyncio.sleep(0.01)
    with mock.patch.object(working_set, "RESUME_SECONDS", -1):
        await plane._unload_idle()
    with mock.patch("wingbeat.apps.local.envoy.plane.LINGER_SECONDS", -1):
        await plane._drop_retired()
    assert "hello" not in str(configuration(planes))


def logins(planes, asked):
    async def check(request):
        asked.append(request)
        if request.session == "valid" or request.bearer == "wbk_valid":
            return AuthResponse(200, headers={"x-flyte-user": "ada"})
        if request.session == "broken":
            return AuthResponse(500)
        return AuthResponse(
            302, "Log in", {"location": "https://login.test/", "set-cookie": f"state=1; Path={request.prefix}/"}
        )

    path = planes.sockets / forward_auth.SOCKET
    planes.configure(auth_socket=str(path))
    return forward_auth.listening(path, check)


async def test_envoy_gets_as_much_with_1000_idle_apps_as_with_10(planes, monkeypatch):
    monkeypatch.setattr(working_set, "MAX_IDLE", 3)
    plane, sizes = await planes.start(), []
    for count in (10, 1000):
        await plane.set_routes([route(app(f"app{number:04}")) for number in range(count)])
        with mock.patch("wingbeat.apps.local.envoy.plane.LINGER_SECONDS", -1):
            await plane._drop_retired()
        sizes.append(len(str(configuration(planes))))
    assert sizes[0] == sizes[1]


@pytest.mark.parametrize("settings", [{}, {"max_concurrency": 2, "sticky": True}], ids=["plain", "limited"])
async def test_large_requests_wake_an_app_by_each_of_its_names(planes, settings):
    shorter = app("hell")
    plane = await planes.start(route(hosts=("shop.example.com",), **settings), route(shorter))
    async with running(mirror) as port, running(says("other")) as other, planes.client() as client:
        await plane.set_endpoints(shorter, 1, [other])
        counts = [0]
        for url, host in [
            (planes.public, f"{HELLO_HOST.upper()}:80"),
            (planes.public, "shop.example.com"),
            (f"{planes.path}?a=b", "localhost"),
            (planes.internal, "hello-shop-development.flyte.svc"),
            (f"{planes.internal}{HELLO_PATH}/", "[::1]:80"),
        ]:
            request = client.post(url, headers={"host": host, "cookie": "a=" + "b" * 8000}, content=bytes(20 << 20))
            response = await wake(plane, request, port)
            assert (response.json()["path"], response.json()["length"]) == ("/", 20 << 20)
            assert len(response.headers.get_list("set-cookie")) == bool(settings)
            await unload(planes, plane)
            counts.append((await plane.load(HELLO)).requests)
        assert counts == sorted(set(counts))


@pytest.mark.parametrize("settings", [{}, {"max_concurrency": 2, "sticky": True}], ids=["plain", "limited"])
async def test_a_replica_can_start_while_the_routes_load(planes, settings):
    plane, starts = await planes.start(route(**LOCKED, **settings)), []
    async with running(says("early")) as port, planes.client() as client:
        plane.on_lookup(lambda app: starts.append(asyncio.create_task(plane.set_endpoints(app, 1, [port]))))
        assert (await client.get("/")).status_code == 401
        assert not starts
        assert (await client.get("/", headers={KEY_HEADER: "secret"})).text == "early"
        await asyncio.gather(*starts)


async def test_a_websocket_wakes_an_app(planes):
    async def echo(scope, receive, send):
        await receive()
        await send({"type": "websocket.accept"})
        await send({"type": "websocket.send", "text": (await receive())["text"]})

    plane = await planes.start(route())
    async with running(echo) as port:
        socket = await wake(plane, websockets.connect(planes.path.replace("http", "ws")), port)
        await socket.send("hello")
        assert await socket.recv() == "hello"
        await socket.close()


async def test_a_grpc_call_wakes_an_app(planes):
    async def echo(request, context):
        return request

    methods = {"Echo": grpc.unary_unary_rpc_method_handler(echo)}
    server = grpc.aio.server(handlers=[grpc.method_handlers_generic_handler("test", methods)])
    port = server.add_insecure_port("127.0.0.1:0")
    await server.start()
    plane = await planes.start(route(h2c=True))
    options = [("grpc.default_authority", HELLO_HOST)]
    try:
        async with grpc.aio.insecure_channel(f"127.0.0.1:{planes.ingress.port}", options) as channel:
            assert await wake(plane, channel.unary_unary("/test/Echo")(b"hello"), port) == b"hello"
    finally:
        await server.stop(None)


@pytest.mark.parametrize(("host", "percent"), [(f"old-{HELLO_HOST}", 0), (HELLO_HOST, 100)])
async def test_a_wake_follows_tags_and_traffic_splits(planes, host, percent):
    plane = await planes.start(route(shares=(Share(revision=2, percent=percent, tag="old"),)))
    async with running(says("old")) as port, planes.client(host) as client:
        assert (await wake(plane, client.get("/"), port, revision=2)).text == "old"


async def test_a_running_app_does_not_take_the_name_of_an_idle_one(planes):
    plane = await planes.start(route(), route(app("other"), hosts=(HELLO_HOST,)))
    async with running(says("hello")) as port, running(says("other")) as other, planes.client() as client:
        await plane.set_endpoints(app("other"), 1, [other])
        assert (await wake(plane, client.get("/"), port)).text == "hello"


@pytest.mark.parametrize("with_logins", [False, True], ids=["keys", "logins"])
async def test_refusals_are_those_of_the_routes_and_rewrite_nothing(planes, monkeypatch, with_logins):
    planes.configure(path_logins=True)
    routes = [route(**LOCKED), route(app("stopped"), stopped=True), route(app("private"), public=False)]
    cases = [
        (planes.public, {"host": HELLO_HOST}),
        (planes.public, {"host": "unknown.localhost"}),
        (planes.public, {"host": "private-shop-development.localhost"}),
        (planes.path, {"host": "unknown.localhost"}),
        (planes.path, {"authorization": "Bearer wrong", KEY_HEADER: "wrong"}),
        (planes.path, {"authorization": "Bearer secret", "x-wingbeat-remember": "1"}),
        (planes.path, {"cookie": f"{APP_COOKIE}=broken"}),
        (planes.path, {"cookie": "a=b; " * 90 + "c=" + "d" * 63_000}),
        (planes.path, {resuming.PROTOCOL_HEADER: "http1", "x-wingbeat-lookup": "internal"}),
        (f"{planes.path}?a=b", {"accept": "text/html"}),
        (f"{planes.path}/", {"accept": "text/html"}),
        (f"{planes.public}/style.css", {"referer": planes.path}),
        *((f"{planes.public}/_app/shop/development/{name}", {}) for name in ("stopped", "private", "hello2")),
        (f"{planes.internal}/_app/shop/development/stopped", {}),
        (f"{planes.internal}{HELLO_PATH}", {"sec-fetch-site": "cross-site"}),
    ]

    async def responses():
        found = []
        async with httpx.AsyncClient(timeout=30) as client:
            for url, headers in cases:
                found += [await client.request(method, url, headers=headers) for method in ("GET", "POST")]
                assert (await client.head(url, headers=headers)).status_code == found[-1].status_code
                client.cookies.clear()
        if with_logins:
            async with httpx.AsyncClient(
                transport=httpx.AsyncHTTPTransport(local_address=caller_address("x"))
            ) as other:
                found.append(await other.get(f"{planes.internal}{HELLO_PATH}"))
        names = ("location", "www-authenticate", "retry-after", "cache-control", "x-flyte-app-state", "set-cookie")
        return [(each.status_code, each.text, *map(each.headers.get, names)) for each in found]

    async with logins(planes, []):
        if not with_logins:
            planes.configure(auth_socket="")
        plane = await planes.start(*routes)
        plane.recorder.track(HELLO)
        before = configuration(planes)
        looked_up = await responses()
        assert configuration(planes) == before
        assert plane.recorder.statistics(HELLO).revisions[0].responses["204"] == 3
        monkeypatch.setattr(working_set, "MAX_IDLE", 3)
        await plane.set_routes([])
        await plane.set_routes(routes)
        assert looked_up == await responses()


@pytest.mark.parametrize(("trusted", "tls"), [(False, True), (True, False)], ids=["tls", "proxy"])
async def test_the_app_the_login_and_the_log_see_a_wake_like_any_request(planes, trusted, tls):
    planes.configure(host="127.0.0.44", authority=tls, trusted_proxies=("127.0.0.9",) * trusted, path_logins=True)
    url = f"{'https' if tls else 'http'}://127.0.0.44:{planes.ingress.port}{HELLO_PATH}/a?b=c"
    sent = {"x-forwarded-for": "192.0.2.1", "x-forwarded-proto": "https", "x-real-ip": "192.0.2.1", "x-flyte-user": "x"}
    forged = dict.fromkeys(resuming.RESUME_HEADERS, "192.0.2.2")
    requests = [
        ("GET", {"authorization": "Bearer secret"}),
        ("GET", {"authorization": "Bearer its-own", KEY_HEADER: "secret"}),
        ("GET", {"cookie": f"a=b; {KEY_COOKIE}=secret"}),
        ("GET", {"cookie": f"{APP_COOKIE}=valid; a=b"}),
        ("GET", {KEY_HEADER: "wbk_valid"}),
        ("OPTIONS", {"origin": "https://page.test", "access-control-request-method": "PUT"}),
    ]
    asked = []
    async with logins(planes, asked), running(mirror) as port:
        plane = await planes.start(route(preflights=True, **LOCKED))
        trust = ssl.create_default_context(cafile=planes.folder / "authority.pem") if tls else False
        transport = httpx.AsyncHTTPTransport(verify=trust, http2=tls, local_address="127.0.0.9")
        async with httpx.AsyncClient(transport=transport, headers=sent, timeout=30) as client:
            for method, headers in requests:
                name = {"sni_hostname": HELLO_HOST}
                first = await wake(plane, client.request(method, url, headers=headers | forged, extensions=name), port)
                second = await client.request(method, url, headers=headers, extensions=name)
                assert first.status_code == second.status_code == 200
                assert json.loads(first.text or "0") == json.loads(second.text or "0")
                assert first.headers.keys() == second.headers.keys()
                await unload(planes, plane)
    assert len(set(asked)) == 2
    assert {(each.client, each.scheme) for each in asked} == {("192.0.2.1" if trusted else "127.0.0.9", "https")}
    while len(lines := (planes.folder / "access.log").read_text().splitlines()) < 2 * len(requests):
        await asyncio.sleep(0.05)
    assert [line.split()[5:8] for line in lines] == [["org/shop/development/hello/1", "public", "127.0.0.9"]] * 12


@pytest.mark.real_start
async def test_a_restart_keeps_running_apps_and_holds_requests_for_idle_ones(planes):
    routes, other_url = [route(app("other")), route()], f"{planes.public}/_app/shop/development/other"
    plane = await planes.start(*routes)
    async with running(says("here")) as port, planes.client("localhost") as client:
        await plane.set_endpoints(app("other"), 1, [port])
        await plane.close(keep=True)
        refused = await client.get(planes.path)
        assert (refused.status_code, refused.text) == (503, resuming.NO_SERVER)
        request = asyncio.create_task(client.get(planes.path))
        assert (await client.get(other_url)).text == "here"
        plane = await planes.start(*routes)
        assert (await wake(plane, request, port)).text == "here"
        await plane.close(keep=True)
        assert (await client.get(other_url)).text == "here"
