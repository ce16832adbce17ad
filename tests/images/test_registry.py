"""How `serve` asks a registry for a built image. One server on loopback answers for every host name."""

import base64
import hashlib
import inspect
import json
from functools import partial

import httpx
import pytest
from aiohttp import web

from wingbeat.images.cluster.registry import Registry, RegistryError

MANIFEST = b'{"schemaVersion": 2, "layers": []}'
DIGEST = f"sha256:{hashlib.sha256(MANIFEST).hexdigest()}"
PAGE = b"<!doctype html><title>Sign in</title>"
EXPIRED = "Your authorization token has expired. Reauthenticate and try again."


def basic(password):
    return "Basic " + base64.b64encode(f"ada:{password}".encode()).decode()


def registry_at(address, server="", password=lambda: "lovelace"):
    async def config():
        login = {"username": "ada", "password": password()}
        return json.dumps({"auths": {server or address.partition("/")[0]: login}}).encode()

    return Registry(address, config)


async def find(registry):
    return await registry.find(registry.target("a:1", "shop"))


@pytest.fixture
async def serve(unused_tcp_port, monkeypatch):
    """Makes a function answer all requests."""

    class ToLoopback(httpx.AsyncHTTPTransport):
        async def handle_async_request(self, request):
            url = request.url.copy_with(scheme="http", host="127.0.0.1", port=unused_tcp_port)
            local = httpx.Request(request.method, url, headers=request.headers, content=await request.aread())
            return await super().handle_async_request(local)

    async def handle(request):
        response = handlers[-1](request)
        return await response if inspect.isawaitable(response) else response

    handlers, client = [], partial(httpx.AsyncClient, trust_env=False)
    monkeypatch.setattr(httpx, "AsyncClient", lambda **options: client(transport=ToLoopback(), **options))
    runner = web.ServerRunner(web.Server(handle))
    await runner.setup()
    await web.TCPSite(runner, "127.0.0.1", unused_tcp_port).start()
    yield handlers.append
    await runner.cleanup()


def docker_hub(request):
    if request.host == "auth.docker.io":
        known = request.headers.get("authorization") == basic("lovelace")
        return web.json_response({"token": request.query["scope"] if known else "anonymous"})
    if request.host != "registry-1.docker.io":
        return web.Response(body=PAGE, content_type="text/html")
    name = request.path.removeprefix("/v2/").partition("/manifests/")[0]
    if name.count("/") > 1 or request.headers.get("authorization") != f"Bearer repository:{name}:pull,push":
        challenge = 'Bearer realm="https://auth.docker.io/token",service="registry.docker.io"'
        return web.Response(status=401, headers={"www-authenticate": challenge})
    return web.Response(body=MANIFEST)


@pytest.mark.parametrize("host", ["docker.io", "index.docker.io", "registry-1.docker.io"])
@pytest.mark.parametrize("server", ["https://index.docker.io/v1/", "registry-1.docker.io", "index.docker.io/team"])
async def test_docker_hub_is_found_under_each_of_its_names(serve, host, server):
    serve(docker_hub)
    assert await find(registry_at(f"{host}/team", server)) == f"{host}/team/shop@{DIGEST}"


async def hub_api(request):
    assert request.host == "hub.docker.com"
    if request.path == "/v2/auth/token":
        known = await request.json() == {"identifier": "ada", "secret": "lovelace"}
        return web.json_response({"access_token": "t"}, status=200 if known else 401)
    assert request.headers["authorization"] == "Bearer t"
    name = request.path.removeprefix("/v2/namespaces/team/repositories/")
    statuses = {"missing": 404, "busy": 503}
    return web.json_response({"is_private": name == "private"}, status=statuses.get(name, 200))


@pytest.mark.parametrize(
    ("project", "password", "said"),
    [
        ("missing", "lovelace", "no private repository team/missing"),
        ("public", "lovelace", "no private repository team/public"),
        ("private", "expired", "status 401"),
        ("busy", "lovelace", "status 503"),
    ],
)
async def test_docker_hub_gets_a_push_only_to_a_private_repository(serve, project, password, said):
    serve(hub_api)
    await registry_at("docker.io/team").check_private("docker.io/team/private:tag")
    await registry_at("example.com/team").check_private(f"example.com/team/{project}:tag")
    with pytest.raises(RegistryError, match=said) as raised:
        await registry_at("docker.io/team", password=lambda: password).check_private(f"docker.io/team/{project}:tag")
    assert raised.value.permanent == (project != "busy")


async def test_a_nested_path_on_docker_hub_is_explained(serve):
    serve(docker_hub)
    with pytest.raises(RegistryError, match=r"set `registry` to docker\.io/ACCOUNT") as raised:
        await find(registry_at("docker.io/team/wingbeat"))
    assert raised.value.permanent


@pytest.mark.parametrize("body", [PAGE, b"", b"[]", b'{"status": "ok"}', b"\xff"])
async def test_only_a_manifest_counts_as_an_image(serve, body):
    serve(lambda _: web.Response(body=body, content_type="text/html"))
    with pytest.raises(RegistryError, match="text/html instead of a manifest"):
        await find(registry_at("example.com/team"))


@pytest.mark.parametrize("body", [PAGE, b"[]", b"{}"])
async def test_an_answer_without_a_token_is_an_error_of_the_registry(serve, body):
    challenge = {"www-authenticate": 'Bearer realm="https://example.com/token"'}
    serve(lambda request: web.Response(body=body, status=200 if request.path == "/token" else 401, headers=challenge))
    with pytest.raises(RegistryError, match="cannot query"):
        await find(registry_at("example.com/team"))


async def test_an_expired_password_is_reported_and_its_successor_is_used_at_once(serve):
    def ecr(request):
        if "authorization" not in request.headers:
            return web.Response(status=401, headers={"www-authenticate": 'Basic realm="https://example.com/"'})
        if request.headers["authorization"] != basic("evening"):
            return web.json_response({"errors": [{"code": "DENIED", "message": EXPIRED}]}, status=403)
        return web.Response(body=MANIFEST)

    serve(ecr)
    passwords = ["morning"]
    registry = registry_at("example.com/team", password=lambda: passwords[-1])
    with pytest.raises(RegistryError, match=f"{EXPIRED}.*`registrySecret`.*has not expired"):
        await find(registry)
    passwords.append("evening")
    assert await find(registry) == f"example.com/team/shop@{DIGEST}"


def test_images_keep_the_names_under_which_earlier_releases_pushed_them():
    assert registry_at("example.com/team").target("a:1", "shop") == "example.com/team/shop:a-7880c8d119ca6d7628b6ca54"
