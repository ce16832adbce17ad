"""The recipes of docs/operations/sso.md, against oidc-provider configured with each provider's differences."""

import re
import subprocess

import httpx
import pytest

from wingbeat.apps.local.ports import free_port
from wingbeat.auth.groups import GroupRoles
from wingbeat.auth.oidc import identity_of

from . import user_agent
from .conftest import Team
from .providers import npm_provider
from .test_sso import flyte, printed

RECIPES = {
    "google": "oidc_groups_claim: hd\noidc_device_client_id: device\noidc_device_secret_file: {root}/device\n"
    "oidc_auth_method: post",
    "entra": "oidc_groups_claim: roles\noidc_device_client_id: device\noidc_client_scope: api://wingbeat/.default",
    "okta": "oidc_scopes: openid,profile,email,groups\noidc_device_client_id: device",
    "dex": "oidc_scopes: openid,profile,email,groups\noidc_auth_method: post",
    "auth0": "oidc_groups_claim: https://wingbeat.example.com/roles\noidc_device_client_id: device\n"
    "oidc_client_audience: https://wingbeat.example.com",
}
ROLES = "oidc_roles:\n  ml: viewer\n  example.com: viewer\n  client:ci: viewer\n  sso:Boss@example.com: admin\n"


@pytest.mark.oidc
@pytest.mark.parametrize("name", RECIPES)
def test_the_recipe_logs_in_a_browser_a_device_and_a_client(name, tmp_path):
    port, team = free_port(), Team(tmp_path, "--config", str(tmp_path / "settings.yaml"))
    (tmp_path / "secret").write_text("wingbeat-secret")
    (tmp_path / "device").write_text("device-secret")
    common = f"oidc_issuer: http://127.0.0.1:{port}\noidc_client_id: wingbeat\noidc_secret_file: {tmp_path}/secret\n"
    (tmp_path / "settings.yaml").write_text(common + ROLES + RECIPES[name].format(root=tmp_path))
    url = f"https://127.0.0.1:{team.port}"
    command = ["node", "profiles.mjs", str(port), url, name]
    with subprocess.Popen(command, cwd=npm_provider(), stdout=subprocess.PIPE, text=True) as provider:
        try:
            team.up()
            team.trust(team.data / "auth" / "authority.pem")
            assert any("listening" in line for line in provider.stdout)
            http = httpx.Client(verify=team.tls, base_url=url)
            user_agent.log_in(http, "/login/sso", "boss.ml")
            role = "viewer" if name == "entra" else "admin"  # Entra ID does not verify addresses.
            assert http.get("/wingbeat/v1/session").json()["roles"] == {"*": role}

            team.wingbeat("users", "sso-config")
            process = flyte(team, tmp_path, "--auth-type", "headless", "whoami")
            link = next(found for line in process.stdout if (found := re.search(r"http://127\S+=[-A-Z]+", line)))
            assert "Success" in user_agent.log_in(httpx.Client(), link[0], "ann.ml").text
            assert "sso:ann@example.com" in printed(process)

            form = {"grant_type": "client_credentials", "client_id": "ci", "client_secret": "ci-secret"}
            assert "access_token" in team.http.post("/oauth2/token", data=form).json()
        finally:
            provider.terminate()
            team.stop()


@pytest.mark.parametrize(
    ("claims", "groups_claim", "groups"),
    [
        ({"realm_access": {"roles": ["ml"]}}, "realm_access.roles", ["ml"]),
        ({"realm_access": "text"}, "realm_access.roles", []),
        ({"email_verified": True}, "groups", ["sso:ann@example.com"]),
        ({"email_verified": False}, "email", []),
        ({"groups": ["sso:boss@example.com", "sso:team"]}, "groups", ["sso:team"]),
    ],
)
def test_only_a_verified_address_gets_the_role_of_a_user(claims, groups_claim, groups):
    identity = identity_of({"sub": "1", "email": "Ann@example.com", **claims}, "email", groups_claim)
    assert identity.groups == groups
    assert bool(GroupRoles(["sso:ANN@example.com=admin"]).of(groups)) == (claims.get("email_verified") is True)


@pytest.mark.parametrize("claims", [{"hasgroups": True}, {"_claim_names": {"groups": "src1"}}])
def test_a_groups_overage_is_explained(claims):
    assert "app roles" in identity_of({"sub": "1", **claims}, "email", "groups").hint
