"""Streamlit in Chromium over TLS, where the page comes over HTTP/2 and shows nothing without its WebSocket."""

import sys
from functools import partial
from pathlib import Path

import pytest
from tests.auth.conftest import Team
from tests.pages import browser
from tests.support.waiting import until

pytestmark = [pytest.mark.browser, pytest.mark.slow, pytest.mark.timeout(400)]
PAGE = Path(__file__).parent / "programs" / "serving" / "boards" / "birds.py"
STREAMLIT = [
    *(sys.executable, "-m", "streamlit", "run", str(PAGE), "--server.port=8080", "--server.address=127.0.0.1"),
    *("--server.headless=true", "--browser.gatherUsageStats=false", "--browser.serverAddress=localhost"),
]


@pytest.fixture(scope="module", params=["envoy", "fallback"])
def team(request, tmp_path_factory):
    root = tmp_path_factory.mktemp("tls")
    server = Team(root, "--apps-certificate", "local")
    if request.param == "fallback":
        (root / "site").mkdir()
        (root / "site" / "sitecustomize.py").write_text("import sys\nsys.modules['envoy'] = None\n")
        server.env["PYTHONPATH"] = str(root / "site")
    server.up()
    try:
        server.trust(server.data / "auth" / "authority.pem")
        for name in ("open", "closed"):
            id = {"project": "default", "domain": "development", "name": name}
            container = {"command": STREAMLIT, "ports": [{"containerPort": 8080}]}
            spec = {"container": container, "securityContext": {"allowAnonymous": name == "open"}}
            server.rpc(server.owner, "app.AppService/Create", app={"metadata": {"id": id}, "spec": spec})
            get = partial(server.rpc, server.owner, "app.AppService/Get", appId=id)
            until(lambda get=get: "STATUS_ACTIVE" in str(get()), 120, f"the app {name}")
        assert ("apps_without_envoy" in (server.data / "server.log").read_text()) == (request.param == "fallback")
        yield server
    finally:
        server.stop()


@pytest.mark.parametrize("app", ["open", "closed"])
async def test_a_streamlit_page_responds_at_both_urls(team, app, tmp_path):
    port = int((team.data / "apps-port").read_text())
    urls = f"{app}-default-development.localhost:{port}", f"127.0.0.1:{port}/_app/default/development/{app}"
    field = "document.querySelector('input[aria-label=Name]')"
    async with browser.started(tmp_path) as chromium:
        tab = await chromium.tab()
        await tab.call("Security.setIgnoreCertificateErrors", ignore=True)
        for url in urls:
            await tab.call("Network.clearBrowserCookies")
            await tab.go(f"https://{url}/")
            if app == "closed":
                key = team.user({"default": "viewer"})[1]
                await tab.until("document.querySelector('#key') !== null")
                await tab.run(f"document.querySelector('#key').value = '{key}'; document.forms[0].submit()")
            await tab.until(f"{field} !== null && document.body.innerText.includes('Hello, nobody!')", 120)
            await tab.run(f"{field}.focus()")
            await tab.call("Input.insertText", text="Ada")
            await tab.key("Enter", 13)
            await tab.until("document.body.innerText.includes('Hello, Ada!')", 120)
            assert await tab.run("performance.getEntriesByType('navigation')[0].nextHopProtocol") == "h2"
