"""Every route with every kind of caller. Requests and expected roles are derived without reading the rules."""

import importlib
import re
import sys

import http_api
import pytest
from google.protobuf import descriptor_pool

import wingbeat.server.access.service
import wingbeat.server.assembly  # noqa: F401
from wingbeat.auth.rules import RPC_RULES, admin
from wingbeat.sdk.replay.contract import STEPS_PATH

from .conftest import bearer

# Register the descriptors of the services that the server imports.
for module in [name for name in sys.modules if re.fullmatch(r"flyteidl2\..*_connect", name)]:
    importlib.import_module(module.removesuffix("_connect") + "_pb2")

LEVELS = ["anonymous", "outsider", "viewer", "runner", "admin", "server admin"]
INVALID = ["anonymous", "expired", "revoked"]
PROJECT = "probed"
NEEDS = {  # The first match counts.
    r"AuthMetadataService/|^/(healthz|readyz|oauth2/|log(in|out)|signal/|favicon|v2/static/)": "anonymous",
    r"/(UserInfo|SelectCluster|GetImage|ListProjects)$|^/(v2|app-login)?$|/apps/(list|keys)$": "outsider",
    r"^/wingbeat/v1/(session|runs|overview|pauses|jobs|version|openapi.json)$|^/v2/(overview|users)$": "outsider",
    r"^/wingbeat/(usage|forms/open|forms/read)$": "outsider",
    r"^/wingbeat/backfills/(list|show)$": "viewer",
    r"/used-files$": "runner",
    r"/LiteralsToLaunchFormJson$|^/wingbeat/v1/": "viewer",
    r"TranslatorService/|/(ListDomains|GetDomain)$": "outsider",
    r"DomainService/|^/wingbeat/(pause|resume)/(queue|server)$": "server admin",
    r"/(UpdateStatus|Lease|CreateProject)$|^/metrics|^/wingbeat/(doctor|prune|users/)": "server admin",
    r"/(Create|Update|Delete)(Project|Secret|Settings)$|-key$": "admin",
    r"Service/(Get|List|Stat|Watch|Tail|CreateDownloadLink)|^/v2/domain/|/apps/show$": "viewer",
    r"Service/|^/wingbeat/(apps|backfills|pause|recovery|resume|triggers|uploads)/|/(requirements|debugger)$": "runner",
}


@pytest.fixture(scope="module")
def callers(team):
    team.rpc(team.owner, "project.ProjectService/CreateProject", project={"id": PROJECT})
    name, revoked = team.user({"*": "admin"})
    team.users("revoke", name=name)
    return {
        "anonymous": "",
        "expired": team.user({"*": "admin"}, expires_in=1e-6)[1],
        "revoked": revoked,
        "outsider": team.user({"other": "admin"})[1],
        **{role: team.user({PROJECT: role})[1] for role in ("viewer", "runner", "admin")},
        "server admin": team.user({"*": "admin"})[1],
    }


def expected(route):
    needed = next((level for pattern, level in NEEDS.items() if re.search(pattern, route)), None)
    assert needed, f"add {route} to NEEDS"
    result = {who: "allowed" if LEVELS.index(who) >= LEVELS.index(needed) else "denied" for who in LEVELS}
    return result | dict.fromkeys(INVALID, "allowed" if needed == "anonymous" else "unauthenticated")


def naming_the_project(message, choice, depth=0):
    """JSON for `message` with PROJECT in every identifier. `choice` selects among the fields of each oneof."""
    own = {"ProjectIdentifier": "name", "Project": "id", "GetProjectRequest": "id"}.get(message.name)
    if own:
        return {own: PROJECT}
    body = {}
    for field in message.fields:
        if field.name == "project" and not field.message_type:
            body["project"] = PROJECT
        elif field.message_type and depth < 3 and field.name not in ("artifact", "triggers", "updates"):
            inner = naming_the_project(field.message_type, choice, depth + 1)
            if inner and (field.name == "names" or field.has_presence):
                body[field.name] = inner if field.has_presence else [inner]
    for oneof in message.oneofs:
        names = [field.name for field in oneof.fields if field.name in body]
        body = {k: v for k, v in body.items() if k not in names or k == names[choice % len(names)]}
    return body


def outcome(team, key, method, body):
    name = f"{method.containing_service.full_name.removeprefix('flyteidl2.')}/{method.name}"
    if method.server_streaming:
        with team.stream(key, name, **body) as answer:
            text = next(answer.iter_bytes()).decode(errors="replace")
    else:
        text = str(team.rpc(key, name, **body).get("code"))
    assert "the body is not" not in text and "internal" not in text.split('"'), text
    return "denied" if "permission_denied" in text else "unauthenticated" if "unauthenticated" in text else "allowed"


@pytest.fixture(scope="module")
def stopped_app(team, callers):
    """Without an app, watching the project's apps is silent until the first heartbeat."""
    spec = {"container": {"command": ["true"]}, "desiredState": "DESIRED_STATE_STOPPED"}
    app = {"metadata": {"id": {"project": PROJECT, "domain": "development", "name": "idle"}}, "spec": spec}
    assert "app" in team.rpc(team.owner, "app.AppService/Create", app=app)


STORAGE = [route for route in RPC_RULES if route.startswith("/wingbeat.StorageService/")]


@pytest.mark.parametrize("route", STORAGE)
def test_storage_rpc(team, callers, route):
    path = f"{team.data}/storage/raw/{PROJECT}/development/none"
    outcomes = {401: "unauthenticated", 403: "denied", 404: "allowed"}
    seen = {who: team.http.post(route, json=path, headers=bearer(key)).status_code for who, key in callers.items()}
    assert {who: outcomes[status] for who, status in seen.items()} == expected(route)


@pytest.mark.parametrize("route", [route for route in RPC_RULES if route not in (*STORAGE, STEPS_PATH)])
def test_rpc(team, callers, stopped_app, route):
    method = descriptor_pool.Default().FindMethodByName(route[1:].replace("/", "."))
    bodies = [naming_the_project(method.input_type, choice) for choice in range(4)]
    for body in {str(body): body for body in bodies}.values():
        assert {who: outcome(team, key, method, body) for who, key in callers.items()} == expected(route), body


MOUNTED = [route for section in http_api.SECTIONS if section is not http_api.DOCTOR for route in section.routes]


@pytest.mark.parametrize(("method", "route"), [(each.method, each.path) for each in MOUNTED if each.rule])
def test_other_route(team, callers, method, route):
    path = re.sub(r"\{\w+\}", "none", route.replace("{project}", PROJECT))
    if route.endswith(("/file", "/files")):  # These also check the project that owns the file.
        path += f"?uri={team.data}/storage/raw/{PROJECT}/development/none"
    body = {"project": PROJECT, "domain": "development", "name": "none"} if route.startswith("/wingbeat/") else None
    seen = {}
    for who, key in callers.items():
        response = team.http.request(method.replace("*", "GET"), path, json=body, headers=bearer(key))
        assert (status := response.status_code) < 500
        if "Login failed" in response.text:  # The login form was reached, and had no key.
            status = 200
        seen[who] = {401: "unauthenticated", 403: "denied"}.get(status, "allowed")
    assert seen == expected(route)


def test_every_mounted_route_has_a_rule(team):
    assert [line for line in (team.data / "server.log").read_text().splitlines() if "no access rule" in line] == []


def test_the_doctor_of_a_cluster_is_for_server_admins():
    assert [route.rule for route in http_api.DOCTOR.routes] == [admin()]


@pytest.mark.parametrize("path", ["/metrics/more", "/wingbeat/apps/new", "/wingbeat/doctor", "/signal", "/x"])
def test_a_path_without_a_rule_is_refused_to_everyone(team, path):
    refused = team.http.get(path, headers=bearer(team.owner))
    assert (refused.status_code, refused.text) == (404, f"this server does not serve {path}\n")
    assert team.http.get(path).status_code == 401


@pytest.mark.parametrize(
    ("path", "status", "title", "reason"),
    [
        ("/v2/domain/development/project/other/runs", 403, "Access denied", "viewer role in project"),
        (f"/v2/domain/development/project/{PROJECT}/runs/none/debugger", 403, "Access denied", "runner role"),
        ("/v2/<b>typo", 404, "Page not found", "/v2/&lt;b&gt;typo"),
    ],
)
def test_a_browser_is_refused_with_a_page(team, callers, path, status, title, reason):
    page = team.http.get(path, headers={**bearer(callers["viewer"]), "accept": "text/html"})
    assert (page.status_code, page.headers["content-type"]) == (status, "text/html; charset=utf-8")
    assert [part for part in (f"<h1>{title}</h1>", reason, 'href="/"', "Log out") if part not in page.text] == []
    plain = team.http.get(path, headers=bearer(callers["viewer"]))
    assert (plain.status_code, plain.headers["content-type"]) == (status, "text/plain; charset=utf-8")
