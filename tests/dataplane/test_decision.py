"""One table of access decisions, for `apps/access.py`, Envoy's Lua filter and the fallback proxy."""

from __future__ import annotations

from pathlib import Path
from typing import NamedTuple

import httpx
import pytest
from dataplane_support import HELLO, HELLO_HOST, Planes, mirror, route, running

from wingbeat.apps import access
from wingbeat.apps.local import forward_auth
from wingbeat.apps.local.forward_auth import AuthRequest, AuthResponse

KEYS = {"wbk_right-1": "phone", "a;b=%": "tablet"}
AUTH, COOKIE = "authorization", "cookie"
RIGHT, STALE = "wingbeat-app-key=wbk_right-1", "wingbeat-app-key=wbk_stale"
SESSIONS = "__Host-wingbeat-session=ui; wingbeat-app-session=s1"
BESIDE, OWN = "x-wingbeat-key", (AUTH, "Bearer own")
SHOWN = (AUTH, COOKIE, BESIDE, "x-flyte-user")


class Case(NamedTuple):
    sent: list[tuple[str, str]]
    status: int
    result: dict[str, str]
    """With 200, the headers that the app sees; otherwise the response's cookie."""
    protected: bool = True
    logins: bool = False


def admitted(user: str, **headers: str) -> tuple[int, dict[str, str]]:
    return 200, {"x-flyte-user": user, **headers}


def remembered(value: str) -> tuple[int, dict[str, str]]:
    return 204, {"set-cookie": f"wingbeat-app-key={value}; Path=/; HttpOnly; SameSite=Lax"}


REFUSED: tuple[int, dict[str, str]] = 401, {}
REMEMBER = ("x-wingbeat-remember", "1")
CASES = {
    "no credential": Case([], *REFUSED),
    "a key": Case([(AUTH, "bEARER  wbk_right-1")], *admitted("phone")),
    "a wrong key": Case([(AUTH, "Bearer wbk_right")], *REFUSED),
    "two keys": Case([(AUTH, "Bearer wbk_wrong"), (AUTH, "Bearer wbk_right-1")], *REFUSED),
    "a cookie": Case([(COOKIE, f"a=1; {RIGHT}; b=2")], *admitted("phone", cookie="a=1; b=2")),
    "an escaped cookie": Case([(COOKIE, "wingbeat-app-key=a%3bb%3D%25")], *admitted("tablet")),
    "a stale cookie first": Case([(COOKIE, f"{STALE}; {RIGHT}")], *admitted("phone")),
    "a stale cookie last": Case([(COOKIE, f"{RIGHT}; {STALE}")], *admitted("phone")),
    "two cookie headers": Case([(COOKIE, "a=1"), (COOKIE, RIGHT)], *admitted("phone", cookie="a=1")),
    "a key and a cookie": Case([(AUTH, "Bearer a;b=%"), (COOKIE, RIGHT)], *admitted("tablet")),
    "a cookie and the app's token": Case(
        [(AUTH, "Bearer own"), (COOKIE, RIGHT)], *admitted("phone", authorization="Bearer own")
    ),
    "remember a key": Case([(AUTH, "Bearer wbk_right-1"), REMEMBER], *remembered("wbk_right-1")),
    "remember a key that needs escaping": Case([(AUTH, "Bearer a;b=%"), REMEMBER], *remembered("a%3Bb%3D%25")),
    "remember a wrong key": Case([(AUTH, "Bearer wbk_wrong"), REMEMBER], *REFUSED),
    "anonymous": Case([(AUTH, "Bearer own")], 200, {AUTH: "Bearer own"}, protected=False),
    "a key beside the app's token": Case([(BESIDE, "wbk_right-1"), OWN], *admitted("phone", authorization=OWN[1])),
    "a key in both headers": Case([(BESIDE, "a;b=%"), (AUTH, "Bearer wbk_right-1")], *admitted("tablet")),
    "a wrong key beside a right one": Case([(BESIDE, "wbk_wrong"), (AUTH, "Bearer wbk_right-1")], *admitted("phone")),
    "a wrong key beside the app's token": Case([(BESIDE, "wbk_wrong"), OWN], *REFUSED),
    "two keys beside": Case([(BESIDE, "wbk_wrong"), (BESIDE, "wbk_right-1")], *REFUSED),
    "anonymous, with a key beside": Case([(BESIDE, "wbk_right-1"), OWN], 200, dict([OWN]), protected=False),
    "logins: a user's key beside the app's token": Case(
        [(BESIDE, "wbk_ada"), OWN], *admitted("wbk_ada", authorization=OWN[1]), logins=True
    ),
    "logins: users' keys in both headers": Case(
        [(BESIDE, "wbk_ada"), (AUTH, "Bearer wbk_bob")], *admitted("wbk_ada"), logins=True
    ),
    "logins: anonymous, with a key beside": Case([(BESIDE, "wbk_ada")], 200, {}, protected=False, logins=True),
    "logins: no credential": Case([], *REFUSED, logins=True),
    "logins: a user's key": Case([(AUTH, "Bearer wbk_ada")], *admitted("wbk_ada"), logins=True),
    "logins: a session": Case([(COOKIE, f"{SESSIONS}; {STALE}; a=1")], *admitted("s1", cookie="a=1"), logins=True),
    "logins: an app key first": Case(
        [(AUTH, "Bearer wbk_ada"), (COOKIE, f"{SESSIONS}; {RIGHT}")], *admitted("phone"), logins=True
    ),
    "logins: the app's token is no login": Case([(AUTH, "Bearer own")], *REFUSED, logins=True),
    "logins: anonymous": Case(
        [(AUTH, "Bearer wbk_ada"), (COOKIE, f"{SESSIONS}; {RIGHT}")], 200, {}, protected=False, logins=True
    ),
}


DELEGATED = [
    ({AUTH: "Bearer wbk_ada"}, "Bearer wbc_of-wbk_ada"),
    ({COOKIE: SESSIONS, AUTH: "Bearer own"}, "Bearer wbc_of-s1"),
    ({AUTH: "Bearer wbk_right-1"}, "Bearer wbc_none"),
    ({BESIDE: "wbk_ada", AUTH: "Bearer own"}, "Bearer wbc_of-wbk_ada"),
    ({COOKIE: RIGHT, AUTH: "Bearer own"}, "Bearer own"),
    ({AUTH: "Bearer wbk_right-1", "origin": "https://example.com"}, None),
]
"""What is sent to an app that acts as its caller, and the credential that it gets."""


@pytest.mark.parametrize("case", CASES.values(), ids=CASES)
def test_the_decision(case: Case) -> None:
    sent = [(name.encode(), value.encode()) for name, value in case.sent]
    decision = access.decide(sent, KEYS if case.protected else None, logins=case.logins, encrypted=False)
    if isinstance(decision, AuthResponse):
        found = decision.status, {name: value for name, value in decision.headers.items() if name == "set-cookie"}
    else:
        user = decision.user if isinstance(decision, access.Admit) else decision.bearer or decision.session
        seen = {name.decode(): value.decode() for name, value in decision.headers}
        found = (200, seen | ({"x-flyte-user": user} if user else {})) if user or not case.protected else REFUSED
    assert found == (case.status, case.result)


def outcome(response: httpx.Response) -> tuple[int, dict[str, str]]:
    """In the form of the table, for a proxy in front of `mirror`."""
    headers = response.json()["headers"] if response.status_code == 200 else response.headers
    return response.status_code, {name: headers[name] for name in (*SHOWN, "set-cookie") if name in headers}


async def log_in(request: AuthRequest) -> AuthResponse:
    """Accepts any credential that reaches the server, and returns it as the user's name."""
    user = request.bearer or request.session
    token = {forward_auth.CALLER_TOKEN: f"wbc_of-{user}"} if request.delegate else {}
    return AuthResponse(200, headers={"x-flyte-user": user, **token}) if user else AuthResponse(401, "log in")


@pytest.mark.parametrize("logins", [False, True], ids=["keys", "logins"])
async def test_each_proxy_makes_the_same_decisions(planes: Planes, logins: bool) -> None:
    socket = Path(planes.sockets, forward_auth.SOCKET)
    planes.configure(auth_socket=str(socket) if logins else "")
    cases = {name: case for name, case in CASES.items() if case.logins == logins}
    found = {}
    async with running(mirror) as port, forward_auth.listening(socket, log_in):
        plane = await planes.serve(port)
        for name, case in cases.items():
            await plane.set_routes([route(HELLO, requires_auth=case.protected, keys=KEYS)])
            async with httpx.AsyncClient() as client:
                response = await client.get(planes.public, headers=[("host", HELLO_HOST), *case.sent])
            found[name] = outcome(response)
    assert found == {name: (case.status, case.result) for name, case in cases.items()}


async def test_each_proxy_adds_the_callers_token_and_the_routes_cookie(planes):
    planes.configure(auth_socket=str(socket := Path(planes.sockets, forward_auth.SOCKET)))
    async with running(mirror) as port, forward_auth.listening(socket, log_in), httpx.AsyncClient() as client:
        plane = await planes.serve(port)
        await plane.set_routes([route(HELLO, requires_auth=True, keys=KEYS, act_as_caller=True, cookie="a=1")])
        for sent, expected in DELEGATED:
            seen = (await client.get(planes.public, headers={"host": HELLO_HOST, **sent})).json()["headers"]
            assert (seen.get(AUTH), seen[COOKIE]) == (expected, "a=1")
