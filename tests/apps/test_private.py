"""A first app on a real server: its owner needs no step, and nobody else gets in."""

import contextlib
import getpass
import http.client
import json
import os
import signal
import subprocess
from pathlib import Path

import httpx
import pytest
from tests.compatibility.releases import LAST_RELEASE, export
from tests.pages import browser
from tests.support.server import Server
from tests.support.waiting import until

pytestmark = [pytest.mark.slow, pytest.mark.timeout(400)]
needs_root = pytest.mark.skipif(os.geteuid() != 0, reason="acting as a second user needs root")
PATH, HOST = "/_app/default/development/notes/", "notes-default-development.localhost"
NO_NAMESPACES = ("unshare", "-r", "sh", "-c", 'echo 0 > /proc/sys/user/max_user_namespaces && exec "$@"', "sh")
NO_RESPONSE = 0


class Notes(Server):
    """Serves programs/notes.py."""

    programs = Path(__file__).parent / "programs"

    def __init__(self, root, *options):
        super().__init__(root / "data", root / "home", *options)
        self.public = f"http://127.0.0.1:{self.port + 1}"

    def up_within(self, *wrapper):
        options = ("--data-dir", self.data, "--apps-port", str(self.port + 1), *self.options)
        self.run(*wrapper, "wingbeat", "up", "--detach", *options)

    @property
    def internal(self):
        return f"http://127.0.0.1:{(self.data / 'apps-internal-port').read_text().strip()}"

    def replicas(self):
        states = [json.loads(path.read_text()) for path in self.data.glob("apps/replicas/notes-*/app.json")]
        return [f"http://127.0.0.1:{each['port']}" for state in states for each in state["instances"]]


@contextlib.contextmanager
def stopping(server):
    try:
        yield server
    finally:
        server.stop()


def curl(url, *options, user=None):
    command = ["curl", "-s", "--noproxy", "*", "--max-time", "60", "-o", "/dev/null", "-w", "%{http_code}"]
    return int(subprocess.run([*command, *options, url], user=user, cwd="/", capture_output=True).stdout)


def assert_private(server):
    for url in (server.public + PATH, f"http://{HOST}:{server.port + 1}/"):
        assert (curl(url), curl(url, "-H", "x-flyte-user: admin", user="nobody")) == (200, 401)
    assert (curl(server.internal + PATH), curl(server.internal + PATH, user="nobody")) == (200, 403)
    assert [curl(url, user="nobody") for url in server.replicas()] == [NO_RESPONSE]


@needs_root
@pytest.mark.parametrize("machine", ["usual", "no user namespaces", "fallback proxy", "sandboxes"])
def test_a_first_app_is_its_owners(tmp_path, machine):
    with stopping(Notes(tmp_path, *(["--isolation", "sandbox"] if machine == "sandboxes" else []))) as server:
        if machine == "fallback proxy":
            (tmp_path / "sitecustomize.py").write_text("import sys\nsys.modules['envoy'] = None\n")
            server.env["PYTHONPATH"] = str(tmp_path)
        server.up_within(*(NO_NAMESPACES if machine == "no user namespaces" else ()))
        server.flyte("serve", "notes.py", "env")
        assert ("apps_without_envoy" in server.log()) == (machine == "fallback proxy")
        assert_private(server)
        with httpx.Client(base_url=server.public, headers={"host": HOST}, timeout=60) as owner:
            assert owner.get("/", headers={"x-flyte-user": "admin"}).json()["user"] == getpass.getuser()
            assert owner.post("/", headers={"origin": "https://example.com"}).status_code == 403
            assert owner.get("/call").json() == 200
            if machine != "sandboxes":
                assert owner.get("/call", params={"url": f"{server.url}/healthz"}).json() == 200
        key = next(word for word in server.wingbeat("apps", "keys", "add", "bob").out.split() if "wbk_" in word)
        until(
            lambda: curl(server.public + PATH, "-H", f"authorization: Bearer {key}", user="nobody") == 200,
            30,
            "the key",
        )
        server.wingbeat("apps", "keys", "add", "phone", "--app", "notes")
        assert "for default/development/notes" in server.wingbeat("apps", "keys", "remove", "phone").out
        assert server.go("notes", "fetch")["outputs"] == [200]
        if machine == "sandboxes":
            server.flyte("create", "project", "--id", "shop", "--name", "shop")
            server.flyte("serve", "--project", "shop", "notes.py", "page")
            call = f"{server.public}/_app/shop/development/page/call"
            found = [httpx.get(call, params={"url": url + PATH}).json() for url in (server.public, server.internal)]
            assert found == [401, 403]

        with contextlib.closing(http.client.HTTPConnection("127.0.0.1", server.port + 1)) as kept:
            kept.request("GET", PATH)
            before = kept.getresponse().read()
            os.kill(server.pid, signal.SIGKILL)
            kept.request("GET", PATH)
            assert kept.getresponse().read() == before
        assert_private(server)
        server.up()


@needs_root
def test_an_app_of_the_last_release_becomes_private(tmp_path):
    export(LAST_RELEASE, tmp_path, "src")
    with stopping(Notes(tmp_path)) as server:
        server.up(PYTHONPATH=str(tmp_path / "src"))
        server.flyte("serve", "notes.py", "env")
        (old,) = server.replicas()
        assert [curl(url, user="nobody") for url in (server.public + PATH, old)] == [200, 200]
        server.stop("--keep-tasks", check=True)
        server.up()
        assert curl(server.public + PATH) == 200
        until(lambda: server.replicas() and old not in server.replicas(), 60, server.log_tail)
        assert_private(server)


@pytest.mark.browser
@pytest.mark.parametrize("path_logins", [False, True])
async def test_a_page_of_another_project_cannot_use_the_owners_browser(tmp_path, path_logins):
    with stopping(Notes(tmp_path, *["--apps-path-logins"] * path_logins)) as server:
        server.up()
        server.flyte("create", "project", "--id", "shop", "--name", "shop")
        server.flyte("serve", "notes.py", "env")
        server.flyte("serve", "--project", "shop", "notes.py", "page")
        own = f"http://{HOST}:{server.port + 1}/"
        async with browser.started(tmp_path / "profile") as chromium:
            tab = await chromium.tab()
            await tab.go(server.public + PATH)
            await tab.until("document.body.innerText.includes('PRIVATE')")
            assert await tab.run("location.href") == (server.public + PATH if path_logins else own)

            async def status(url, options="{}"):
                return await tab.run(f"fetch('{url}', {options}).then(response => response.status, () => 'blocked')")

            await tab.go(f"{server.public}/_app/shop/development/page/page")
            await tab.until("document.title == 'page'")
            assert await status(PATH) == (200 if path_logins else 401)
            assert await status(PATH, "{headers: {accept: 'text/html'}}") == (200 if path_logins else 403)
            assert await status(own, "{method: 'POST'}") == 403
