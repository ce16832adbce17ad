"""The app gateway with its real Envoy, and a local server in the place of Kourier's internal listener."""

import asyncio
import contextlib
import sys
from pathlib import Path

import grpc
import h2.connection
import h2.events
import httpx
import msgspec
import pytest
import websockets
from flyteidl2.app.app_definition_pb2 import IngressConfig, SecurityContext, Spec

from wingbeat.apps import Share
from wingbeat.apps.knative import admission, gateway
from wingbeat.apps.knative.ext_authz import Authorization
from wingbeat.apps.local.dataplane import DataPlaneUnavailable
from wingbeat.apps.local.ports import free_port
from wingbeat.apps.recorder import Recorder
from wingbeat.apps.settings import Addresses
from wingbeat.database import DatabaseUnavailable
from wingbeat.execution import Contract
from wingbeat.execution.discovery import gateway_prefix
from wingbeat.server.web.application import Application
from wingbeat.server.web.http import HttpServer

sys.path.insert(0, str(Path(__file__).parents[2] / "dataplane"))

from dataplane_support import mirror, running
from test_decision import CASES, DELEGATED, KEYS, log_in, outcome
from test_preflights import QUESTION, CarelessApp, check_preflights

HOST = "web-default-development.apps.example.com"
INTERNAL = "web-default-development.team.svc.cluster.local"
AS_KOURIER = {"http1": False, "http2": True, "timeout": 30}
ANONYMOUS = SecurityContext(allow_anonymous=True)


@pytest.fixture
def database(tmp_path):
    return tmp_path / "wingbeat.db"


@pytest.fixture
async def serving(start):
    contract = Contract(endpoint="http://127.0.0.1:1", apps_namespace="team")
    return await start(contract=contract, addresses=Addresses.below("https://apps.example.com"), requires_auth=True)


@pytest.fixture
def gateway_to(serving, tmp_path):
    @contextlib.asynccontextmanager
    async def run(upstream, login=None, drain=10, recorder=None, **settings):
        apps, port = serving.serving, free_port()
        settings = msgspec.structs.replace(apps.settings, **settings)
        check = admission.Admission(serving.db, apps.keys, settings, login, f"127.0.0.1:{upstream}")
        server = HttpServer(Application([Authorization(check.check)]))
        try:
            async with (
                gateway.running(tmp_path / "gateway", "127.0.0.1", port, (await server.start())[1], drain, recorder),
                httpx.AsyncClient(base_url=f"http://127.0.0.1:{port}", headers={"host": HOST}, **AS_KOURIER) as client,
            ):
                yield client
        finally:
            await server.stop()

    return run


@pytest.mark.parametrize("logins", [False, True], ids=["keys", "logins"])
async def test_the_gateway_makes_the_same_decisions_as_the_proxies(serving, make, gateway_to, monkeypatch, logins):
    async def accepted(app):
        return KEYS

    monkeypatch.setattr(serving.serving.keys, "accepted", accepted)
    await serving.deploy("web")
    await serving.deploy("open", make.spec(security_context=ANONYMOUS))
    cases, found = {name: case for name, case in CASES.items() if case.logins == logins}, {}
    async with running(mirror) as port, gateway_to(port, log_in if logins else None) as client:
        for name, case in cases.items():
            client.cookies.clear()
            host = HOST if case.protected else HOST.replace("web", "open")
            found[name] = outcome(await client.get("/", headers=[("host", host), *case.sent]))
        await serving.deploy("web", make.spec(profile={"type": "FlyteMCPApp"}))
        for sent, expected in DELEGATED if logins else ():
            assert (await client.get("/", headers=sent)).json()["headers"].get("authorization") == expected
    assert found == {name: (case.status, case.result) for name, case in cases.items()}


@pytest.mark.parametrize("logins", [False, True], ids=["keys", "logins"])
async def test_the_gateway_admits_the_same_preflights(serving, make, gateway_to, monkeypatch, logins):
    async def accepted(app):
        return KEYS

    monkeypatch.setattr(serving.serving.keys, "accepted", accepted)
    called_by_pages = make.spec(profile={"type": "FlyteMCPApp"})
    called_by_pages.container.env.add(key="WINGBEAT_CORS_PREFLIGHTS", value="1")
    await serving.deploy("web", called_by_pages)
    await serving.deploy("open", make.spec(security_context=ANONYMOUS))
    await serving.deploy("strict", make.spec())
    async with running(app := CarelessApp()) as port, gateway_to(port, log_in if logins else None) as client:
        await check_preflights(client, app)
        refused = await client.options("/", headers=QUESTION | {"host": HOST.replace("web", "strict")})
        ordinary = await client.options("/", headers=QUESTION | {"host": HOST.replace("web", "open")})
    assert (refused.status_code, ordinary.headers["x-private"]) == (401, "1")
    assert [name for name, _ in app.seen[0]["headers"] if name.startswith(b"x-wingbeat")] == []


async def test_each_public_name_leads_to_its_cluster_local_name_and_no_other_does(serving, make, gateway_to):
    names = IngressConfig(cname="shop.example.org", subdomain="shop")
    await serving.deploy("web", make.spec(security_context=ANONYMOUS, ingress=names))
    await serving.deploy("inner", make.spec(security_context=ANONYMOUS, ingress=IngressConfig(private=True)))
    await serving.serving.lifecycle.share(serving.id("web"), [Share(revision=1, tag="old")])
    async with running(mirror) as port, gateway_to(port) as client:
        for host in (HOST, f"{HOST.upper()}:8443", "shop.example.org", "shop.apps.example.com", f"old-{HOST}"):
            seen = (await client.get("/", headers={"host": host})).json()["headers"]
            assert (seen["host"], seen["k-original-host"]) == ("old-" * host.startswith("old") + INTERNAL, host)
        for host in (HOST.replace("web", "inner"), INTERNAL, f"new-{HOST}", "other.example.org"):
            assert (await client.get("/", headers={"host": host})).status_code == 404
        await serving.update(await serving.get("web"), Spec.DESIRED_STATE_STOPPED)
        assert (await client.get("/")).status_code == 404


async def test_responses_are_counted_by_app_and_by_tag_even_if_refused(serving, make, gateway_to):
    def counted(name):
        return {each.revision: each.responses for each in recorder.statistics(serving.id(name)).revisions}

    recorder = Recorder()
    for name, spec in (("web", make.spec(security_context=ANONYMOUS)), ("closed", make.spec())):
        await serving.deploy(name, spec)
        recorder.track(serving.id(name))
    await serving.serving.lifecycle.share(serving.id("web"), [Share(revision=1, tag="old")])
    async with contextlib.AsyncExitStack() as app:
        port = await app.enter_async_context(running(mirror))
        async with gateway_to(port, recorder=recorder) as client:
            for host in (HOST, f"old-{HOST}", HOST.replace("web", "closed"), "other.example.org"):
                response = await client.get("/", headers={"host": host})
                assert "x-wingbeat-target" not in f"{response.headers} {response.text}"
            await app.aclose()
            assert (await client.get("/")).status_code == 503
            async with asyncio.timeout(60):
                while "503" not in counted("web").get(0, ()):
                    await asyncio.sleep(0.1)
                    await recorder.refresh()
    assert counted("web") == {0: {"200": 1, "503": 1}, 1: {"200": 1}}
    assert counted("closed") == {0: {"401": 1}}
    assert "this server replica" in recorder.coverage


async def test_a_client_cannot_set_the_user_or_steer_the_gateway(serving, make, gateway_to):
    await serving.deploy("web", make.spec(security_context=ANONYMOUS))
    await serving.deploy("closed")
    forged = {"x-flyte-user": "root", "x_flyte_user": "root", "x-wingbeat-protocol": "h2c", "x-envoy-retry-on": "5xx"}
    async with running(mirror) as port, gateway_to(port) as client:
        elsewhere = {"x-wingbeat-address": "127.0.0.1:1", "k-original-host": "forged", "x-forwarded-for": "10.1.2.3"}
        seen = (await client.post("/", content=b"\xff" * 3_000_000, headers=forged | elsewhere)).json()
        assert (seen["length"], seen["headers"]["k-original-host"]) == (3_000_000, HOST)
        assert not forged.keys() & seen["headers"].keys()
        closed = {"host": HOST.replace("web", "closed"), "x-wingbeat-protocol": "http1"}
        assert (await client.get("/", headers=closed)).status_code == 401
        probe = await client.get("/", headers=closed | {"k-network-probe": "probe", "k-network-hash": "abc"})
        assert (probe.status_code, probe.headers["k-network-hash"], probe.content) == (200, "abc", b"")


async def test_only_an_admitted_request_to_a_guarded_app_gets_a_proof(serving, make, gateway_to, monkeypatch):
    async def accepted(app):
        return {"key": "till"}

    monkeypatch.setattr(serving.serving.keys, "accepted", accepted)
    await serving.deploy("web")
    await serving.deploy("open", make.spec(security_context=ANONYMOUS))
    async with running(mirror) as port, gateway_to(port, proof=lambda app, user, _: f"{user} at {app.name}") as client:
        for name, expected in (("web", "till at web"), ("open", None)):
            sent = {"host": HOST.replace("web", name), "authorization": "Bearer key", "x-wingbeat-proof": "forged"}
            assert (await client.get("/", headers=sent)).json()["headers"].get("x-wingbeat-proof") == expected


async def test_an_alias_admits_only_the_pods_of_its_projects_namespace(serving, gateway_to):
    async def is_pod_of(namespace, address):
        asked.append((namespace, address))
        return admitted

    asked, contract = [], msgspec.structs.replace(serving.serving.settings.contract, gateway_aliases=True)
    settings = {"contract": contract, "project_namespace": "of-{}".format, "proof": lambda *_: "nobody's"}
    await serving.deploy("web")
    alias = f"{gateway_prefix('default', 'development', b'')}web.of-default.svc.cluster.local"
    sent = {"host": alias, "x-forwarded-for": "10.1.2.3"}
    async with running(mirror) as port, gateway_to(port, is_pod_of=is_pod_of, **settings) as client:
        admitted = False
        assert (await client.get("/", headers=sent)).status_code == 403
        admitted = True
        assert (await client.get("/", headers=sent)).json()["headers"]["x-wingbeat-proof"] == "nobody's"
    assert asked == [("of-default", "127.0.0.1")] * 2


async def test_an_alias_that_two_apps_share_reaches_neither(serving, gateway_to):
    async def is_pod_of(namespace, address):
        return True

    contract = msgspec.structs.replace(serving.serving.settings.contract, gateway_aliases=True)
    settings = {"contract": contract, "project_namespace": "of-{}".format, "is_pod_of": is_pod_of}
    for name in ("web", "other"):
        await serving.deploy(name)
    # A deployment under other settings can have this name.
    await serving.db.write(lambda c: c.execute("UPDATE apps SET name = 'Web' WHERE name = 'other'"))
    alias = f"{gateway_prefix('default', 'development', b'')}web.of-default.svc.cluster.local"
    async with running(mirror) as port, gateway_to(port, **settings) as client:
        assert (await client.get("/", headers={"host": alias, "x-forwarded-for": "10.1.2.3"})).status_code == 404


@pytest.mark.parametrize("policy", ["strip", "last", "keep"])
async def test_forwarding_headers_reach_an_app_only_as_far_as_they_are_trusted(serving, make, gateway_to, policy):
    await serving.deploy("web", make.spec(security_context=ANONYMOUS))
    names = ("forwarded", "x-real-ip", "x_forwarded_for", "x-forwarded-host", "x_forwarded_proto", "true-client-ip")
    claims = dict.fromkeys(names, "192.0.2.1") | {"x-forwarded-for": "192.0.2.1, 198.51.100.7"}
    async with running(mirror) as port, gateway_to(port, forwarding_headers=policy) as client:
        seen = (await client.get("/", headers=claims | {"x-forwarded-proto": "https"})).json()["headers"]
    expected = {"strip": {}, "last": {"x-forwarded-for": "198.51.100.7"}, "keep": claims}[policy]
    assert {name: seen[name] for name in claims if name in seen} == expected
    assert seen["x-forwarded-proto"] == "https"


async def test_streams_outlive_the_request_timeout(serving, make, gateway_to):
    timed_out = asyncio.Event()

    async def app(scope, receive, send):
        if scope["type"] == "websocket":
            await send({"type": "websocket.accept"})
            await timed_out.wait()
            await send({"type": "websocket.send", "text": "late"})
            return
        if scope["path"] == "/events":
            await send({"type": "http.response.start", "status": 200})
            await send({"type": "http.response.body", "body": b"early ", "more_body": True})
            await timed_out.wait()
            await send({"type": "http.response.body", "body": b"late"})
        await timed_out.wait()

    await serving.deploy("web", make.spec(security_context=ANONYMOUS, timeouts={"request_timeout": {"seconds": 1}}))
    async with (
        running(app) as port,
        gateway_to(port) as client,
        websockets.connect(f"ws://{HOST}/", host="127.0.0.1", port=client.base_url.port, proxy=None) as socket,
        client.stream("GET", "/events", headers={"accept": "text/event-stream"}) as events,
    ):
        assert (await client.get("/slow")).status_code == 504
        timed_out.set()
        assert (await socket.recv(), await events.aread()) == ("late", b"early late")


@pytest.mark.parametrize("key", ["", "a2V5IG9mIGEgY2xpZW50IQ=="], ids=["from-http2", "from-http1"])
async def test_a_websocket_arrives_over_http2(serving, make, gateway_to, key):
    async def app(scope, receive, send):
        await send({"type": "websocket.accept"})
        await send({"type": "websocket.send", "bytes": b"key " + dict(scope["headers"])[b"sec-websocket-key"]})
        while (await receive())["type"] != "websocket.disconnect":
            pass

    headers = {":method": "CONNECT", ":protocol": "websocket", ":scheme": "http", ":authority": HOST, ":path": "/"}
    headers |= {"sec-websocket-version": "13"} | ({"sec-websocket-key": key} if key else {})
    await serving.deploy("web", make.spec(security_context=ANONYMOUS))
    async with running(app) as port, gateway_to(port) as client:
        reader, writer = await asyncio.open_connection("127.0.0.1", client.base_url.port)
        edge, events = h2.connection.H2Connection(), {}

        async def event(kind):
            while kind not in events:
                writer.write(edge.data_to_send())
                events.update((type(each), each) for each in edge.receive_data(await reader.readexactly(1)))
            return events[kind]

        with contextlib.closing(writer):
            edge.initiate_connection()
            await event(h2.events.RemoteSettingsChanged)
            edge.send_headers(1, list(headers.items()))
            assert dict((await event(h2.events.ResponseReceived)).headers)[b":status"] == b"200"
            assert f"key {key}".encode() in (await event(h2.events.DataReceived)).data


async def test_a_grpc_server_may_speak_first(serving, make, gateway_to):
    async def talk(requests, context):
        yield dict(context.invocation_metadata())["x-flyte-user"].encode()
        async for request in requests:
            yield request.upper()

    server = grpc.aio.server()
    handlers = {"Talk": grpc.stream_stream_rpc_method_handler(talk)}
    server.add_generic_rpc_handlers((grpc.method_handlers_generic_handler("Shop", handlers),))
    port = server.add_insecure_port("127.0.0.1:0")
    await server.start()
    spec = make.spec()
    spec.container.ports[0].name = "h2c"
    await serving.deploy("web", spec)
    key = await serving.serving.create_key(serving.id("web"), "phone")
    try:
        async with (
            gateway_to(port) as client,
            grpc.aio.insecure_channel(client.base_url.netloc.decode(), [("grpc.default_authority", HOST)]) as channel,
        ):
            assert await channel.stream_stream("/Shop/Talk")().code() is grpc.StatusCode.UNAUTHENTICATED
            call = channel.stream_stream("/Shop/Talk")(metadata=[("authorization", f"Bearer {key}")])
            assert await call.read() == b"phone"
            await call.write(b"hello")
            await call.done_writing()
            assert (await call.read(), await call.code()) == (b"HELLO", grpc.StatusCode.OK)
    finally:
        await server.stop(0)


async def test_known_apps_are_served_and_stay_protected_while_the_database_is_down(serving, gateway_to, monkeypatch):
    async def unavailable(job):
        raise DatabaseUnavailable("down")

    await serving.deploy("web")
    key = {"authorization": f"Bearer {await serving.serving.create_key(serving.id('web'), 'phone')}"}
    async with running(mirror) as port, gateway_to(port) as client:
        assert (await client.get("/", headers=key)).status_code == 200
        with monkeypatch.context() as patch:
            patch.setattr(admission, "CACHE_SECONDS", 0)
            patch.setattr(serving.db, "read", unavailable)
            responses = [await client.get("/", headers=each) for each in (key, {}, {"host": "other.example.org"})]
        assert [each.status_code for each in responses] == [200, 401, 503]


@pytest.mark.parametrize(("drain", "finishes"), [(60, True), (0.1, False)])
async def test_a_stopping_gateway_finishes_its_requests_up_to_a_limit(serving, make, gateway_to, drain, finishes):
    arrived, respond = asyncio.Event(), asyncio.Event()

    async def app(reader, writer):
        await reader.readuntil(b"\r\n\r\n")
        arrived.set()
        await respond.wait()
        writer.write(b"HTTP/1.1 200 OK\r\ncontent-length: 0\r\n\r\n")
        writer.close()

    await serving.deploy("web", make.spec(security_context=ANONYMOUS))
    async with (
        await asyncio.start_server(app, "127.0.0.1", 0) as upstream,
        httpx.AsyncClient(headers={"host": HOST}, **AS_KOURIER) as caller,
    ):
        async with gateway_to(upstream.sockets[0].getsockname()[1], drain=drain) as client:
            call = asyncio.create_task(caller.get(client.base_url))
            await arrived.wait()
            if finishes:
                asyncio.get_running_loop().call_later(1, respond.set)
        respond.set()
        (result,) = await asyncio.gather(call, return_exceptions=True)
    assert (getattr(result, "status_code", None) == 200) is finishes


async def test_an_address_outlasts_its_dns_server(monkeypatch):
    answers, asked = [None, "10.0.0.1"], []

    async def getaddrinfo(host, port, **_):
        asked.append(host)
        if not (address := answers.pop(0) if answers else None):
            raise admission.socket.gaierror("no such name")
        return [(0, 0, 0, "", (address, port))]

    monkeypatch.setattr(asyncio.get_running_loop(), "getaddrinfo", getaddrinfo)
    resolver = admission.Resolver()
    assert await resolver.address(INTERNAL) == "10.0.0.1:80", "a new app's record may be late"
    monkeypatch.setattr(admission, "DNS_SECONDS", 0)
    monkeypatch.setattr(admission, "DNS_WAIT_SECONDS", 0.01)
    assert await resolver.address(INTERNAL) == "10.0.0.1:80"
    with pytest.raises(OSError, match="no such name"):
        await resolver.address("other.team.svc.cluster.local")
    assert (await resolver.address(INTERNAL), asked[:3]) == ("10.0.0.1:80", [f"{INTERNAL}."] * 3)


@pytest.mark.usefixtures("starts_processes")
async def test_a_port_that_is_in_use_is_reported(tmp_path):
    async with running(mirror) as port:
        with pytest.raises(DataPlaneUnavailable, match="in use"):
            await gateway.running(tmp_path, "127.0.0.1", port, 1).__aenter__()
