"""A Windows browser at a server in WSL, which is imitated by its variable and by its two kinds of peer."""

import os

import httpx
import pytest

from wingbeat.server.web import gate, wsl
from wingbeat.server.web.gate import Gate

UNARY = "/flyteidl2.cluster.ClusterService/SelectCluster"
OWNER, RELAY, MIRRORED, NEIGHBOUR = 1000, 0, None, 1001
from_windows = pytest.mark.parametrize("peer", [RELAY, MIRRORED], ids=["relay", "mirrored"])


@pytest.fixture(autouse=True)
def in_wsl(monkeypatch, tmp_path):
    monkeypatch.setenv("WSL_DISTRO_NAME", "Ubuntu")
    monkeypatch.setenv("HOME", str(tmp_path))


@pytest.fixture
async def client_of(start, monkeypatch):
    """Starts a server of OWNER, and returns a client with a cookie jar whose connections seem to be those of `peer`."""
    opened = []

    async def connect(peer):
        monkeypatch.setattr(gate, "peer_uid", lambda *_: peer)
        started = await start(Gate(uid=OWNER))
        opened.append((started.server, client := httpx.AsyncClient(base_url=started.url)))
        return client

    yield connect
    for server, client in opened:
        await client.aclose()
        await server.stop(1)


@from_windows
async def test_the_printed_link_admits_the_browser_and_leaves_the_address_bar(client_of, peer):
    browser = await client_of(peer)
    refused = await browser.get("/healthz")
    assert refused.status_code == 403 and "`wingbeat status`" in refused.text

    exchange = await browser.get(wsl.browser_link("/healthz") + "&tab=logs")
    assert (exchange.status_code, exchange.headers["location"]) == (303, "/healthz?tab=logs")
    assert "HttpOnly" in exchange.headers["set-cookie"] and "SameSite=Lax" in exchange.headers["set-cookie"]
    assert (await browser.post(UNARY, json={})).status_code == 200

    # Windows may send the requests of another client through the same connection.
    browser.cookies.clear()
    assert (await browser.post(UNARY, json={})).status_code == 403


@from_windows
async def test_nothing_but_the_token_admits_a_request(client_of, peer):
    browser, token = await client_of(peer), wsl.browser_token()
    for wrong in ("", token[:-1], f"{token}x"):
        assert (await browser.get(f"/healthz?{wsl.PARAMETER}={wrong}")).status_code == 403
        cookie = {"cookie": f"wingbeat_browser_{os.geteuid()}={wrong}"}
        assert (await browser.get("/healthz", headers=cookie)).status_code == 403
    assert (await browser.post(wsl.browser_link(UNARY), json={})).status_code == 403


async def test_an_admitted_browser_still_serves_no_other_site(client_of):
    browser = await client_of(RELAY)
    await browser.get(wsl.browser_link("/"))
    for headers in ({"origin": "http://other.example"}, {"host": "other.example"}, {"sec-fetch-site": "same-site"}):
        assert (await browser.post(UNARY, json={}, headers=headers)).status_code == 403


@pytest.mark.parametrize("path", ["//other.example", "/%5Cother.example", "/a%0D%0Ab"])
async def test_the_redirect_stays_on_the_server(client_of, path):
    browser = await client_of(RELAY)
    response = await browser.get(wsl.browser_link(f"{browser.base_url}{path}"))
    assert response.headers["location"] == f"/{path.lstrip('/')}"


async def test_another_linux_user_is_refused_even_with_the_token(client_of):
    response = await (await client_of(NEIGHBOUR)).get(wsl.browser_link("/healthz"))
    assert response.status_code == 403 and f"of uid {NEIGHBOUR}" in response.text


async def test_the_owner_needs_no_token(client_of):
    client = await client_of(OWNER)
    assert (await client.get("/healthz")).status_code == 200
    assert (await client.get(wsl.browser_link("/healthz"))).status_code == 303


@from_windows
async def test_outside_wsl_there_is_no_token(client_of, peer, monkeypatch):
    link = wsl.browser_link("/healthz")
    monkeypatch.setattr(wsl, "is_wsl", lambda: False)
    assert wsl.browser_link("/healthz") == "/healthz"
    response = await (await client_of(peer)).get(link)
    assert response.status_code == 403 and "may not use it" in response.text


async def test_a_token_that_others_can_read_admits_nobody(client_of, tmp_path):
    link = wsl.browser_link("/healthz")
    (file,) = (path for path in tmp_path.rglob("*") if path.is_file())
    assert file.stat().st_mode & 0o777 == 0o600
    file.chmod(0o644)
    assert (await (await client_of(RELAY)).get(link)).status_code == 403
