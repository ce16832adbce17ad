"""Without logins, the owner needs no key. Browsers get in only at an app's own host name."""

import asyncio
import os

import httpx
import pytest
from dataplane_support import HELLO, HELLO_HOST, HELLO_PATH, mirror, route, running

from wingbeat.apps.local import forward_auth
from wingbeat.apps.local.callers import caller_address
from wingbeat.apps.local.envoy import EnvoyDataPlane, resuming, working_set
from wingbeat.apps.local.forward_auth import AuthResponse

LOCKED = {"requires_auth": True, "keys": {"wbk_right": "phone"}}
OWNER = "ada 'the' \\owner]]"
NAME, PATH = (f"{HELLO_HOST}:81", "/a?b=c"), ("127.0.0.1:81", f"{HELLO_PATH}/a?b=c")
KEY, COOKIE = {"authorization": "Bearer wbk_right"}, {"cookie": "wingbeat-app-key=wbk_right"}
LINK = {"sec-fetch-site": "cross-site", "sec-fetch-mode": "navigate", "accept": "text/html"}
SCRIPT = {"sec-fetch-site": "same-origin", "sec-fetch-mode": "cors"}
FOREIGN = {"origin": "http://other-bank-development.localhost:81"}
OWN_URL = f"http://{HELLO_HOST}:81/a?b=c"
FORGED = dict.fromkeys(("x-wingbeat-connection", *resuming.RESUME_HEADERS), "1;") | {"x-flyte-user": "root"}

CASES = {
    "a program": ("POST", NAME, {}, OWNER),
    "another name": ("GET", NAME, FORGED, OWNER),
    "a link": ("GET", NAME, LINK, OWNER),
    "the app's own page": ("POST", NAME, SCRIPT | {"origin": f"http://{NAME[0]}"}, OWNER),
    "the app's own token": ("GET", NAME, {"authorization": "Bearer its-own"}, OWNER),
    "a stale cookie": ("GET", NAME, {"cookie": "wingbeat-app-key=wbk_old"}, OWNER),
    "a key": ("GET", NAME, KEY, "phone"),
    "a wrong key": ("GET", NAME, {"authorization": "Bearer wbk_wrong"}, 401),
    "a wrong key beside": ("GET", NAME, {"x-wingbeat-key": "wrong"}, 401),
    "another origin": ("POST", NAME, FOREIGN, 403),
    "an opaque origin": ("POST", NAME, {"origin": "null"}, 403),
    "another site's form": ("POST", NAME, LINK, 403),
    "another app's image": ("GET", NAME, {"sec-fetch-site": "same-site", "sec-fetch-mode": "no-cors"}, 403),
    "another origin with the cookie": ("POST", NAME, FOREIGN | COOKIE, 403),
    "another origin with a key": ("POST", NAME, FOREIGN | KEY, "phone"),
    "a rebound name": ("GET", ("rebound.test:81", PATH[1]), {}, 404),
    "through a proxy": ("GET", NAME, {"x-forwarded-for": "192.0.2.1;"}, 401),
    "through another proxy": ("GET", NAME, {"forwarded": "for=192.0.2.1"}, 401),
    "by path: a program": ("POST", PATH, {}, OWNER),
    "by path: a key": ("GET", PATH, SCRIPT | KEY, "phone"),
    "by path: a link": ("GET", PATH, LINK, OWN_URL),
    "by path: a script": ("GET", PATH, SCRIPT, 401),
    "by path: a WebSocket's origin": ("GET", PATH, {"origin": f"http://{PATH[0]}"}, 401),
    "by path: the cookie": ("GET", PATH, SCRIPT | COOKIE, 401),
    "by path: remembering": ("GET", PATH, KEY | {"x-wingbeat-remember": "1"}, 403),
    "by path: at a name where browsers tell nothing": ("GET", ("box.test:81", PATH[1]), {}, 401),
    "by path: a link from another machine": ("GET", ("box.test:81", PATH[1]), {"accept": "text/html"}, 401),
}


async def ask(planes, method, where, headers, source="127.0.0.1", url=None):
    """The user that the app sees, the target of a redirect, or the status."""
    async with httpx.AsyncClient(transport=httpx.AsyncHTTPTransport(local_address=source), timeout=30) as client:
        response = await client.request(
            method, (url or planes.public) + where[1], headers={"host": where[0], **headers}
        )
    if response.status_code != 200:
        return response.headers.get("location", response.status_code)
    seen = response.json()["headers"]
    assert "x-wingbeat-connection" not in seen
    return seen.get("x-flyte-user")


async def test_who_gets_in(planes):
    planes.configure(owner_name=OWNER, names=("box.test",))
    async with running(mirror) as port:
        await planes.serve(port, **LOCKED)
        found = {name: await ask(planes, *case[:3]) for name, case in CASES.items()}
    assert found == {name: case[3] for name, case in CASES.items()}


@pytest.mark.parametrize("planes", [EnvoyDataPlane], indirect=True)
async def test_an_idle_app_decides_alike(planes, monkeypatch):
    monkeypatch.setattr(working_set, "MAX_IDLE", 0)
    planes.configure(owner_name=OWNER, names=("box.test",))
    plane, starts = await planes.start(route(**LOCKED)), []
    refused = {name: case for name, case in CASES.items() if case[3] not in (OWNER, "phone")}
    async with running(mirror) as port:
        plane.on_lookup(lambda app: starts.append(asyncio.create_task(plane.set_endpoints(app, 1, [port]))))
        found = {name: await ask(planes, *case[:3]) for name, case in refused.items()}
        assert found == {name: case[3] for name, case in refused.items()}
        assert await ask(planes, "GET", NAME, FORGED, source=caller_address("bank")) == 401
        assert not starts
        assert await ask(planes, "GET", NAME, FORGED) == OWNER
        await asyncio.gather(*starts)


async def test_another_user_needs_a_key_and_is_kept_from_the_internal_listener(planes):
    planes.configure(owner_name=OWNER, owner_uid=os.geteuid() + 1)
    async with running(mirror) as port:
        await planes.serve(port, **LOCKED)
        for where in (NAME, PATH):
            assert [await ask(planes, "GET", where, each) for each in ({}, FORGED, KEY)] == [401, 401, "phone"]
        assert [await ask(planes, "POST", NAME, each) for each in (COOKIE, COOKIE | FOREIGN)] == ["phone", 401]
        for where in (PATH, ("127.0.0.1", "/_app/no/such/app")):
            assert await ask(planes, "GET", where, FORGED | KEY, url=planes.internal) == 403


async def test_where_the_system_names_no_user_all_of_loopback_is_the_owner(planes):
    planes.configure(owner_name=OWNER, owner_uid=None)
    async with running(mirror) as port:
        await planes.serve(port, **LOCKED)
        assert [await ask(planes, "POST", NAME, each) for each in ({}, FOREIGN)] == [OWNER, 403]
        assert await ask(planes, "GET", PATH, {}, url=planes.internal) is None


async def test_a_trusted_proxy_and_the_sandboxes_of_other_projects_need_a_key(planes):
    planes.configure(owner_name=OWNER, trusted_proxies=("127.0.0.9",))
    sources = {"127.0.0.9": 401, caller_address("bank"): 401, caller_address("shop"): OWNER, "127.0.0.8": OWNER}
    async with running(mirror) as port:
        await planes.serve(port, **LOCKED)
        assert {source: await ask(planes, "GET", NAME, FORGED, source) for source in sources} == sources


async def test_the_owner_gets_in_over_ipv6_and_without_a_server(planes):
    planes.configure(owner_name=OWNER, host="::1")
    async with running(mirror) as port:
        plane = await planes.serve(port, **LOCKED)
        await plane.close(keep=True)
        assert await ask(planes, "GET", NAME, {}, "::1", f"http://[::1]:{planes.ingress.port}") == OWNER
        await planes.start()


@pytest.mark.parametrize("path_logins", [False, True])
async def test_a_login_counts_by_path_only_with_the_setting(planes, path_logins):
    async def check(request):
        user = request.bearer or request.session
        return AuthResponse(200, headers={"x-flyte-user": user}) if user else AuthResponse(401, "log in")

    socket, session = planes.sockets / forward_auth.SOCKET, {"cookie": "wingbeat-app-session=bob"}
    planes.configure(auth_socket=str(socket), path_logins=path_logins)
    async with running(mirror) as port, forward_auth.listening(socket, check):
        plane = await planes.start(route(**LOCKED))
        await plane.set_endpoints(HELLO, 1, [port])
        assert await ask(planes, "GET", NAME, session) == "bob"
        assert await ask(planes, "GET", NAME, {}) == 401
        assert await ask(planes, "GET", PATH, {"authorization": "Bearer wbk_bob"}) == "wbk_bob"
        found = [await ask(planes, "GET", PATH, each) for each in (session, COOKIE, session | LINK)]
    assert found == (["bob", "phone", "bob"] if path_logins else [401, 401, OWN_URL])
