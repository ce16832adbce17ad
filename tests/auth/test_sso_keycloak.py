"""Keycloak, set up by the commands of docs/operations/sso.md, with Chromium and the real CLI."""

import asyncio
import re

import httpx
import pytest
from tests.guides.shell import Shell, blocks
from tests.pages import browser

from .conftest import Team
from .providers import ADMIN_PASSWORD, Keycloak
from .test_sso import RUNS, flyte, printed, use_element

pytestmark = [pytest.mark.oidc, pytest.mark.timeout(600)]
REALM, PASSWORD = "company", "user-password"
GROUPS = [{"name": "platform"}, {"name": "ml-team", "subGroups": [{"name": "platform"}]}]
PRINT_LINK = {"BROWSER": "echo %s"}


class Company(Team):
    """Wingbeat, and the realm that its administrator already has."""

    def __init__(self, root, keycloak):
        super().__init__(root, "--config", str(root / "admin" / "wingbeat.yaml"))
        self.url, self.keycloak, self.folder = f"https://127.0.0.1:{self.port}", keycloak, root / "admin"

    def admin(self, method, path, body=None):
        """A request to Keycloak's admin API."""
        login = {"grant_type": "password", "client_id": "admin-cli", "username": "admin", "password": ADMIN_PASSWORD}
        with httpx.Client(base_url=self.keycloak.url, timeout=60) as http:
            token = http.post("/realms/master/protocol/openid-connect/token", data=login).json()["access_token"]
            headers = {"authorization": f"Bearer {token}"}
            return http.request(method, f"/admin/realms{path}", json=body, headers=headers).raise_for_status()

    def hire(self, name, *groups, verified=True):
        """The ID of a new user."""
        user = {"username": name, "firstName": name, "lastName": "Doe", "enabled": True, "groups": groups}
        user |= {"email": f"{name}@example.com", "emailVerified": verified}
        user["credentials"] = [{"type": "password", "value": PASSWORD}]
        return self.admin("POST", f"/{REALM}/users", user).headers["location"].rpartition("/")[2]


@pytest.fixture(scope="module")
def company(tmp_path_factory):
    root = tmp_path_factory.mktemp("keycloak")
    keycloak = Keycloak(root / "keycloak")
    team = Company(root, keycloak)
    team.folder.mkdir()
    (team.folder / "wingbeat.yaml").write_text(f"public_url: {team.url}\n")
    with keycloak.running():
        team.admin("POST", "", {"realm": REALM, "enabled": True, "groups": GROUPS})
        names = {"KEYCLOAK_URL": keycloak.url, "REALM": REALM, "PUBLIC_URL": team.url}
        (variables,) = blocks("../operations/sso.md", "Keycloak", "bash")
        assert re.findall(r"(?m)^\w+", variables) == list(names)
        Shell(team.folder, keycloak.admin_env | names).follow("../operations/sso.md", "Keycloak")
        team.up()
        try:
            team.trust(team.data / "auth" / "authority.pem")
            team.wingbeat("users", "sso-config")
            yield team
        finally:
            team.stop()


@pytest.fixture
async def tab(tmp_path):
    async with browser.started(tmp_path / "profile") as chromium:
        tab = await chromium.tab()
        await tab.call("Security.setIgnoreCertificateErrors", ignore=True)
        yield tab


async def sign_in(tab, name):
    await use_element(tab, "#username", f"value = '{name}'")
    await use_element(tab, "#password", f"value = '{PASSWORD}'")
    await use_element(tab, "#kc-login", "click()")


async def open_console(tab, company):
    await tab.go(company.url + RUNS)
    await use_element(tab, "#sso", "click()")


async def session(tab):
    await use_element(tab, ".account", "innerText")
    return await tab.run("fetch('/wingbeat/v1/session').then(response => response.json())")


async def link(process):
    """The first one that the CLI prints, or hands to a browser."""
    seen = ""
    while not (found := re.search(r"https?://127\S+\?\S+", seen)):
        seen += (line := await asyncio.to_thread(process.stdout.readline))
        assert line, seen
    return found[0]


async def test_a_changed_group_counts_from_the_next_login(company, tab):
    user = company.hire("ann", "/ml-team")
    await open_console(tab, company)
    await sign_in(tab, "ann")
    assert "sso:ann@example.com" in await use_element(tab, ".account", "innerText")
    assert await tab.run("location.pathname") == RUNS
    assert (await session(tab))["roles"] == {"default": "runner"}

    for method, path in (("DELETE", "ml-team"), ("PUT", "platform")):
        group = company.admin("GET", f"/{REALM}/group-by-path/{path}").json()["id"]
        company.admin(method, f"/{REALM}/users/{user}/groups/{group}")
    assert (await session(tab))["roles"] == {"default": "runner"}

    await use_element(tab, ".account button", "click()")
    await use_element(tab, "#sso", "id")
    assert "sso:ann@example.com" not in company.wingbeat("users").text
    await use_element(tab, "#sso", "click()")  # Keycloak's own session goes on, so it asks for no password.
    assert (await session(tab))["roles"] == {"*": "admin"}


@pytest.mark.parametrize(("name", "groups"), [("ben", []), ("cyd", ["/ml-team/platform"])])
async def test_a_user_without_a_mapped_group_is_refused(company, tab, name, groups):
    company.hire(name, *groups)
    await open_console(tab, company)
    await sign_in(tab, name)
    listed = ", ".join([*groups, f"sso:{name}@example.com"])
    refusal = f"sso:{name}@example.com has no role; ask an admin to add one of its groups ({listed})"
    assert refusal in await use_element(tab, "#sso", "ownerDocument.body.innerText")
    assert await tab.run("fetch('/wingbeat/v1/session').then(response => response.status)") == 401


async def test_an_unverified_user_is_named_by_id_and_can_be_locked_out(company, tab):
    user = company.hire("dee", "/ml-team", verified=False)
    await open_console(tab, company)
    await sign_in(tab, "dee")
    assert f"sso:{user}" in await use_element(tab, ".account", "innerText")

    company.admin("PUT", f"/{REALM}/users/{user}", {"enabled": False})
    assert (await session(tab))["roles"] == {"default": "runner"}
    company.wingbeat("users", "revoke", f"sso:{user}")
    await open_console(tab, company)
    await sign_in(tab, "dee")
    await tab.until("document.body.innerText.includes('Account is disabled')")


async def test_the_cli_logs_in_through_a_browser_and_again_after_its_session(company, tab, tmp_path):
    company.hire("eve", "/ml-team")
    process = flyte(company, tmp_path, "run", "hello.py", "main", **PRINT_LINK)
    await tab.go(await link(process))
    await sign_in(tab, "eve")
    assert "Created Run" in await asyncio.to_thread(printed, process)
    assert "sso:eve@example.com" in printed(flyte(company, tmp_path, "whoami"))

    company.wingbeat("users", "revoke", "sso:eve@example.com")
    process = flyte(company, tmp_path, "whoami", **PRINT_LINK)
    await tab.go(await link(process))
    assert "sso:eve@example.com" in await asyncio.to_thread(printed, process)


async def test_the_cli_logs_in_as_a_device(company, tab, tmp_path):
    company.hire("flo", "/platform")
    process = flyte(company, tmp_path, "--auth-type", "headless", "whoami")
    await tab.go(await link(process))
    await sign_in(tab, "flo")
    await use_element(tab, "[name=accept]", "click()")
    assert "sso:flo@example.com" in await asyncio.to_thread(printed, process)
    assert "sso:flo@example.com: admin in all projects" in company.wingbeat("users").text


def test_a_client_that_requires_pkce_has_no_device_flow(company):
    (client,) = company.admin("GET", f"/{REALM}/clients?clientId=wingbeat").json()

    def require(method):
        change = {"attributes": {"pkce.code.challenge.method": method}}
        company.admin("PUT", f"/{REALM}/clients/{client['id']}", change)

    require("S256")
    try:
        assert "code_challenge_method" in company.http.post("/oauth2/device").json()["error_description"]
    finally:
        require("")


def test_client_credentials(company, tmp_path):
    client = {"AUTHTYPE": "ClientSecret", "CLIENTID": "ci", "CLIENTSECRETLOCATION": str(company.folder / "ci-secret")}
    variables = {f"FLYTE_ADMIN_{name}": value for name, value in client.items()}
    assert "client:ci" in printed(flyte(company, tmp_path, "whoami", **variables))
    assert "client:ci: runner in default" in company.wingbeat("users").text
    form = {"grant_type": "client_credentials", "client_id": "ci", "client_secret": "wrong"}
    assert company.http.post("/oauth2/token", data=form).json()["error"] == "unauthorized_client"
