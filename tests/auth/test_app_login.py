"""Apps with `requires_auth` admit the server's users, behind Envoy and behind the fallback proxy."""

import contextlib
import json
import re
import socket
import sys

import httpx
import pytest
from tests.pages import browser
from tests.server.support import until

from wingbeat.apps.local.forward_auth import APP_COOKIE
from wingbeat.auth.sessions import SESSION_COOKIE
from wingbeat.server.local.folder import DataFolder

from .conftest import Team, bearer

ECHO = """
import http.server, json, os

class Echo(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        size = len(self.rfile.read(int(self.headers.get("content-length", 0))))
        seen = {name.lower(): ",".join(self.headers.get_all(name)) for name in self.headers}
        self.send_response(200)
        self.send_header("set-cookie", "__Host-wingbeat-session=replaced; Secure; Path=/")
        self.send_header("set-cookie", "own=1")
        self.end_headers()
        self.wfile.write(json.dumps(dict(seen, path=self.path, size=size)).encode())

    do_POST = do_PUT = do_OPTIONS = do_GET

    def end_headers(self):
        if self.headers.get("origin", "").startswith("https://open-"):
            self.send_header("access-control-allow-origin", self.headers["origin"])
            self.send_header("access-control-allow-credentials", "true")
            self.send_header("access-control-allow-methods", "PUT")
            self.send_header("access-control-allow-headers", "authorization, x-wingbeat-key")
        super().end_headers()

http.server.ThreadingHTTPServer(("127.0.0.1", int(os.environ["PORT"])), Echo).serve_forever()
"""
HTML = {"accept": "text/html"}


@pytest.fixture(scope="module", params=["envoy", pytest.param("fallback", marks=pytest.mark.slow)])
def team(request, tmp_path_factory, starts_processes):
    root = tmp_path_factory.mktemp("apps")
    server = Team(root, "--apps-certificate", "local")
    if request.param == "fallback":
        (root / "site").mkdir()
        (root / "site" / "sitecustomize.py").write_text("import sys\nsys.modules['envoy'] = None\n")
        server.env["PYTHONPATH"] = str(root / "site")
    server.up()
    try:
        server.trust(server.data / "auth" / "authority.pem")
        server.rpc(server.owner, "project.ProjectService/CreateProject", project={"id": "other"})
        server.apps = f"https://127.0.0.1:{DataFolder(server.data).kept_port('apps-port')}/_app/default/development"
        for name in ("closed", "keyed", "open"):
            spec = {
                "container": {"command": [sys.executable, "-S", "-c", ECHO], "ports": [{"containerPort": 8080}]},
                "securityContext": {"allowAnonymous": name == "open"},
            }
            if name == "closed":
                spec["container"]["env"] = [{"key": "WINGBEAT_CORS_PREFLIGHTS", "value": "1"}]
            id = {"project": "default", "domain": "development", "name": name}
            assert "app" in server.rpc(
                server.owner, "app.AppService/Create", app={"metadata": {"id": id}, "spec": spec}
            )
            until(lambda id=id: "STATUS_ACTIVE" in str(server.rpc(server.owner, "app.AppService/Get", appId=id)))
        assert ("apps_without_envoy" in (server.data / "server.log").read_text()) == (request.param == "fallback")
        server.has_envoy = request.param == "envoy"
        yield server
    finally:
        server.stop()


@pytest.fixture
def http(team, monkeypatch):
    """For the path URL. As a browser does, it also resolves `*.localhost`."""
    resolve = socket.getaddrinfo
    monkeypatch.setattr(
        socket, "getaddrinfo", lambda host, *rest: resolve(re.sub(r".+\.localhost", "127.0.0.1", host), *rest)
    )
    with httpx.Client(base_url=team.apps, verify=team.tls, timeout=60) as client:
        yield client


def own_url(http, app):
    return f"https://{app}-default-development.localhost:{http.base_url.port}"


def test_a_viewer_is_admitted_under_the_verified_name_until_revoked(team, http):
    name, key = team.user({"default": "viewer"})
    forged = {"x-flyte-user": "admin", "x_flyte_user": "admin", "x-auth-app": "other/development/x"}
    seen = http.post("/closed/", headers=bearer(key) | forged, content=bytes(5_000_000)).json()
    assert (seen["x-flyte-user"], seen["size"]) == (name, 5_000_000)
    assert key not in str(seen) and "x_flyte_user" not in seen
    assert http.get("/closed/", headers=forged).status_code == 401
    assert http.get("/closed/", headers=bearer(team.user({"other": "admin"})[1]) | forged).status_code == 403
    team.users("revoke", name=name)
    assert http.get("/closed/", headers=bearer(key)).status_code == 401


def log_in(team, http, key):
    """Returns the ticket."""
    login = http.get("/closed/page?a=b", headers=HTML, follow_redirects=True).url
    assert (login.port, login.path) == (team.port, "/login")
    back = http.post(login, data={"key": key, "next": login.params["next"]}, follow_redirects=True)
    return back.headers["refresh"].removeprefix("0; url=")


def test_a_browser_logs_in_at_the_web_ui_and_the_app_sees_no_session(team, http):
    name, key = team.user({"default": "viewer"})
    ticket, closed = log_in(team, http, key), own_url(http, "closed")
    assert httpx.get(ticket, verify=team.tls).status_code == 403, "it works only in this browser"
    seen = http.get(ticket, follow_redirects=True).json()
    assert (seen["x-flyte-user"], seen["path"], seen.get("cookie")) == (name, "/page?a=b", None)
    seen = http.get(closed, headers=bearer("the-apps-own")).json()
    assert (seen["cookie"], seen["authorization"]) == ("own=1", "Bearer the-apps-own")
    session = {"cookie": f"{APP_COOKIE}={http.cookies[APP_COOKIE]}"}
    assert http.get(own_url(http, "keyed"), headers=session).status_code == 401
    assert http.get("/closed/", headers=session).status_code == 401, "it does not count by path"
    assert http.post(closed, headers={"origin": "https://other.localhost"}).status_code == 403
    assert key not in http.get("/open/", headers=bearer(key)).text
    http.post(f"https://127.0.0.1:{team.port}/logout")
    assert http.get(closed).status_code == 401


@pytest.mark.slow
def test_a_browser_logs_in_by_path_where_that_was_chosen(team, http):
    name, key = team.user({"default": "viewer"})

    def leads_to_host_name():
        with contextlib.suppress(httpx.TransportError):
            response = http.get("/closed/", headers=HTML)
            return response.headers["location"].startswith(own_url(http, "closed")) if response.is_redirect else None

    def restart(option):
        """The running proxy keeps its routes until the new server has taken over the apps."""
        team.wingbeat("stop", "--keep-tasks")
        team.up(option)
        until(lambda: leads_to_host_name() is option.startswith("--no-"))

    try:
        restart("--apps-path-logins")
        response = http.get(log_in(team, http, key), follow_redirects=True)
        assert (response.url, response.json()["x-flyte-user"]) == (f"{team.apps}/closed/page?a=b", name)
    finally:
        restart("--no-apps-path-logins")


@pytest.mark.parametrize("by_host", [False, True])
def test_an_open_app_neither_receives_nor_sets_the_session_cookie(team, http, by_host):
    headers = [("cookie", f"a=1; {SESSION_COOKIE}=secret"), ("cookie", f"{SESSION_COOKIE}=secret; b=2")]
    headers += [("host", "open-default-development.localhost")] * by_host
    response = http.get(http.base_url.join("/") if by_host else "/open/", headers=headers)
    assert (response.json()["cookie"], response.headers["set-cookie"]) == ("a=1; b=2", "own=1")


@pytest.mark.browser
async def test_logging_in_to_an_app_in_a_real_browser(team, http, tmp_path):
    name, key = team.user({"default": "viewer"})
    async with browser.started(tmp_path) as chromium:
        tab = await chromium.tab()
        await tab.call("Security.setIgnoreCertificateErrors", ignore=True)
        await tab.go(link := f"https://closed-default-development.localhost:{http.base_url.port}/page?a=b#part/1")
        await tab.run(f"document.querySelector('#key').value = '{key}'; document.forms[0].submit()")
        await tab.until(f"document.body?.innerText.includes('{name}')")
        assert await tab.run("fetch('/', {method: 'POST'}).then(r => r.json()).then(r => r['x-flyte-user'])") == name
        assert await tab.run("location.href") == link

        # The user is logged in now. This app has a key, so it first offers its key page.
        team.wingbeat("apps", "keys", "add", "watch", "--app", "keyed")
        until(lambda: http.get(own_url(http, "keyed"), headers=HTML).status_code == 401)
        await tab.go(link := link.replace("closed", "keyed").replace("part", "other"))
        await tab.run("document.querySelector('a').click()")
        await tab.until(f"document.body?.innerText.includes('{name}')")
        assert await tab.run("location.href") == link


@pytest.mark.browser
async def test_a_page_of_an_allowed_origin_calls_a_protected_app_with_a_key_but_not_with_the_login(
    team, http, tmp_path
):
    name, key = team.user({"default": "viewer"})
    closed = f"https://closed-default-development.localhost:{http.base_url.port}/"
    async with browser.started(tmp_path) as chromium:
        tab = await chromium.tab()
        await tab.call("Security.setIgnoreCertificateErrors", ignore=True)

        async def fetch(**options):
            call = f"fetch('{closed}?q=1', {json.dumps(options)})"
            return await tab.run(f"{call}.then(async r => r.ok ? r.json() : r.status, () => 'blocked')")

        await tab.go(closed)
        await tab.run(f"document.querySelector('#key').value = '{key}'; document.forms[0].submit()")
        await tab.until(f"document.body?.innerText.includes('{name}')")
        await tab.go(closed.replace("closed", "open"))
        assert await fetch() == 401
        assert await fetch(credentials="include") == "blocked"
        assert await fetch(method="PUT", credentials="include") == "blocked"
        if not team.has_envoy:
            assert await fetch(headers=bearer(key)) == "blocked"
            return
        seen = await fetch(method="PUT", body="123", headers=bearer(key))
        assert (seen["x-flyte-user"], seen["size"], seen["path"]) == (name, 3, "/?q=1")
        seen = await fetch(headers={"x-wingbeat-key": key, **bearer("own")})
        assert (seen["x-flyte-user"], seen["authorization"], key in str(seen)) == (name, "Bearer own", False)
        assert await fetch(headers=bearer(key[:-2])) == 401
        assert await fetch(headers=bearer(team.user({"other": "admin"})[1])) == 403
        await tab.go(f"{team.apps}/open/")
        assert await fetch(headers=bearer(key)) == "blocked", "the app does not allow this origin"


def test_a_preflight_reaches_only_an_app_that_asks_for_it(team, http):
    preflight = {"origin": "https://open-page.example", "access-control-request-method": "PUT"}
    assert http.options("/keyed/", headers=preflight).status_code == 401
    assert http.options("/closed/", headers=preflight).status_code == (200 if team.has_envoy else 401)


def test_no_ticket_is_issued_for_another_port(http):
    closed = own_url(http, "closed")
    assert http.get(closed, headers=HTML | {"host": "closed-default-development.localhost:1"}).status_code == 401
    request = httpx.URL(http.get(closed, headers=HTML).headers["location"]).query.decode()
    assert http.get(f"{closed}/.wingbeat/login?{request}").status_code == 403


def test_app_keys_keep_working_even_without_the_server(team, http):
    app_key = re.search(r"wbk_[-\w]+", team.wingbeat("apps", "keys", "add", "phone", "--app", "keyed").text)[0]
    until(lambda: http.get("/keyed/", headers=bearer(app_key)).status_code == 200)
    assert "log in with Wingbeat" in http.get(own_url(http, "keyed"), headers=HTML).text
    user_key = team.user({"default": "viewer"})[1]
    team.wingbeat("stop", "--keep-tasks")
    try:
        assert http.get("/keyed/", headers=bearer(app_key)).json()["x-flyte-user"] == "phone"
        assert http.get("/keyed/", headers=bearer(user_key)).status_code == 503
    finally:
        team.up()
    assert http.get("/keyed/", headers=bearer(user_key)).status_code == 200


def test_removing_a_user_revokes_the_app_keys_that_they_created(team, http):
    name, key = team.user({"*": "admin"})
    keys = {}
    for key_name, by in (("laptop", key), ("billing", team.owner)):
        made = team.http.post("/wingbeat/apps/add-key", json={"key": key_name}, headers=bearer(by))
        keys[key_name] = re.search(r"wbk_[-\w]+", made.text)[0]
        until(lambda key=keys[key_name]: http.get("/keyed/", headers=bearer(key)).status_code == 200)
    assert "app keys that they created: laptop, for all apps" in team.wingbeat("users", "remove", name).flat
    until(lambda: http.get("/keyed/", headers=bearer(keys["laptop"])).status_code == 401)
    assert http.get("/keyed/", headers=bearer(keys["billing"])).status_code == 200


def test_users_and_app_keys_cannot_be_mistaken_for_each_other(team):
    name, _ = team.user({})
    assert "from the user of that name" in team.wingbeat("apps", "keys", "add", name.upper(), check=False).flat
    assert "only in case" in team.wingbeat("users", "add", name.title(), check=False).flat
    team.wingbeat("apps", "keys", "add", "kiosk")
    assert "from the app key of that name" in team.wingbeat("users", "add", "kiosk", check=False).flat
