"""With --auth, over TLS."""

import re
from pathlib import Path

import pytest
from playwright.sync_api import expect
from tests.auth.conftest import Team, bearer

from .conftest import (
    PROJECT,
    SCOPE,
    acknowledge,
    button,
    confirm,
    heading_says,
    new_key,
    region,
    submit_dialog,
    table_row,
    watched_page,
)
from .test_accessibility import audit, fits_a_phone

pytestmark = pytest.mark.browser


@pytest.fixture(scope="module")
def team(tmp_path_factory):
    server = Team(tmp_path_factory.mktemp("team"))
    server.up()
    server.trust(server.data / "auth" / "authority.pem")
    yield server
    server.stop()


@pytest.fixture
def page(chromium, team):
    with watched_page(chromium, f"https://127.0.0.1:{team.port}") as page:
        yield page


def open_run(page, team, name, role):
    team.rpc(
        team.owner, "workflow.TrackedRunService/CreateRun", runId={**SCOPE, "name": name}, taskSpec={"taskTemplate": {}}
    )
    user, key = team.user({"default": role})
    page.goto(f"{PROJECT}/tracked-runs/{name}")
    page.get_by_label("Key").fill(key)
    button(page, "Log in with a key").click()
    expect(page.locator(".account")).to_contain_text(user)
    expect(page.get_by_text("If its program has exited")).to_be_visible()
    return user


def test_controls_follow_the_role(page, team):
    user = open_run(page, team, "roles", "runner")
    expect(button(page, "Abort")).to_be_visible()
    team.wingbeat("users", "set-role", user, "default=viewer")
    expect(button(page, "Abort")).to_be_hidden()
    team.users("revoke", name=user)
    expect(page.get_by_role("status")).to_contain_text(f"of {user} is revoked")
    audit(page, "login")


HIDDEN = "Object.defineProperty(document, 'visibilityState', {value: 'hidden'})"


def test_a_hidden_tab_forgets_the_run_when_another_user_logs_in(page, team):
    open_run(page, team, "forgotten", "viewer")
    page.evaluate(HIDDEN)
    _, key = team.user({"default": "none"})
    page.request.post("/login", form={"key": key})
    expect(page.get_by_role("heading", name="Access denied")).to_be_visible()
    expect(page.get_by_role("treeitem")).to_have_count(0)


def test_a_tab_drops_a_new_key_when_another_admin_logs_in(page, team):
    log_in(page, team, "/v2/users", {"*": "admin"})
    submit_dialog(page, "Add user", {"Name": "newcomer"}, None)
    expect(region(page, "New key")).to_be_visible()
    other, key = team.user({"*": "admin"})
    page.request.post("/login", form={"key": key})
    expect(page.locator(".account")).to_contain_text(other)
    expect(page.get_by_role("dialog")).to_have_count(0)


def test_a_logout_ends_the_other_tabs_and_the_way_back(page, team):
    open_run(page, team, "tabs", "viewer")
    other = page.context.new_page()
    other.goto(page.url)
    button(other, "Log out").click()
    expect(page.get_by_role("status")).to_contain_text("Your session has ended: this browser has logged out")
    expect(other.get_by_label("Key")).to_be_visible()
    other.go_back(wait_until="commit")
    other.wait_for_url(re.compile(r"/login\?next="))
    expect(other.get_by_role("treeitem")).to_have_count(0)


def test_a_refused_request_drops_the_run_without_waiting_for_the_session(page, team):
    user = open_run(page, team, "refused", "viewer")
    session = page.request.get("/wingbeat/v1/session").json()
    page.route("**/wingbeat/v1/session", lambda route: route.fulfill(json=session))
    team.users("set-role", name=user, roles={"default": "none"})
    expect(page.get_by_role("heading", name="Access denied")).to_be_visible()
    expect(page.get_by_role("treeitem")).to_have_count(0)


def test_a_user_whose_last_role_was_removed_is_told_so(page, team):
    user = open_run(page, team, "no-role", "viewer")
    page.goto("/")
    expect(table_row(page, "no-role")).to_be_visible()
    team.users("set-role", name=user, roles={"default": "none"})
    expect(page.get_by_text(f"{user} has no role in any project")).to_be_visible()
    expect(page.get_by_text("No runs yet")).to_have_count(0)


def test_the_last_admin_cannot_remove_themselves(page, team):
    for user in team.users("list"):
        team.users("revoke", name=user["name"])
    log_in(page, team, "/v2/users", {"*": "admin"})
    own = table_row(page, "Never expires")
    for operation in ("Remove", "Revoke"):
        submit_dialog(page, operation, {}, own)
        expect(page.get_by_role("dialog").get_by_role("alert")).to_contain_text("is the last admin")
        button(page, "Cancel").click()
        expect(page.get_by_role("dialog")).to_be_hidden()


def test_the_dialog_for_deleting_a_secret_names_its_scope(page, team):
    scopes = {
        "all projects and domains": {},
        "all projects in development": {"domain": "development"},
        "default/development": SCOPE,
    }
    log_in(page, team, f"{PROJECT}/secrets", {"*": "admin"})
    for title, scope in scopes.items():
        secret = {"id": {"name": "twin", **scope}, "secretSpec": {"stringValue": "x"}}
        team.rpc(team.owner, "secret.SecretService/CreateSecret", **secret)
        expect(page.locator(".account")).to_contain_text("Log out")
        page.reload()
        button(table_row(page, "twin"), "Delete").click()
        button(page.get_by_role("dialog", name=f"Delete twin of {title}?"), "Delete").click()
        acknowledge(page, f"Deleted twin of {title}.")
        expect(table_row(page, "twin")).to_have_count(0)


def test_a_viewer_who_opens_the_users_page_stays_in_the_console(page, team):
    open_run(page, team, "users", "viewer")
    page.goto("/v2/users")
    expect(page.get_by_text("needs the admin role in all projects")).to_be_visible()
    expect(page.get_by_role("navigation", name="Sections")).to_contain_text("Runs")
    expect(button(page, "Add user")).to_have_count(0)


def test_writes_need_the_consoles_origin(page, team):
    user = open_run(page, team, "origin", "runner")
    for path in ("/flyteidl2.workflow.RunService/AbortRun", "/wingbeat/apps/stop"):
        answer = page.request.post(path, data={}, headers={"origin": "https://127.0.0.1:1"})
        assert answer.status == 403 and "cross-origin" in answer.text()
    confirm(page, "Abort")
    expect(page.locator(".notice")).to_contain_text(f"aborted from the console ({user})")
    button(page, "Log out").click()
    expect(page.get_by_label("Key")).to_be_visible()


def test_reconnect_after_a_restart(page, team):
    open_run(page, team, "restart", "viewer")
    team.wingbeat("stop")
    expect(page.get_by_role("status")).to_contain_text("Reconnecting")
    expect(page.get_by_role("treeitem")).to_be_visible()
    team.up()
    expect(page.get_by_role("status")).not_to_contain_text("Reconnecting")
    team.rpc(team.owner, "workflow.RunService/AbortRun", runId={**SCOPE, "name": "restart"})
    heading_says(page, "Aborted")


def test_a_logout_while_the_server_is_down_ends_the_session(page, team):
    user = open_run(page, team, "down", "viewer")
    (session,) = page.context.cookies()
    team.wingbeat("stop")
    with page.expect_event("requestfailed", lambda request: request.url.endswith("/logout")):
        button(page, "Log out").click()
    team.up()
    later = page.context.new_page()
    later.goto(f"{PROJECT}/tracked-runs/down")
    expect(later.get_by_role("status")).to_contain_text("this browser has logged out")
    assert team.http.get("/wingbeat/v1/session", headers=bearer(session["value"])).status_code == 401
    later.get_by_label("Key").fill(team.users("add-key", name=user)["key"])
    button(later, "Log in with a key").click()
    expect(later.locator(".account")).to_contain_text(user)


def test_a_view_opened_without_a_connection_appears_with_it(page, team):
    open_run(page, team, "offline", "viewer")
    page.context.set_offline(True)
    page.get_by_role("link", name="Secrets").click()
    expect(page.get_by_text("It will open when the server is back.")).to_be_visible()
    page.context.set_offline(False)
    heading_says(page, "Secrets")


def log_in(page, team, path, roles):
    page.goto(path)
    page.get_by_label("Key").fill(team.user(roles)[1])
    button(page, "Log in with a key").click()


def test_an_admin_manages_users_and_their_keys(page, team):
    def roles(key):
        response = team.http.get("/wingbeat/v1/session", headers=bearer(key))
        return response.json()["roles"] if response.is_success else response.status_code

    log_in(page, team, "/v2/overview", {"*": "admin"})
    expect(region(page, "Load now")).to_contain_text("API certificate expires")
    expect(page.get_by_text("Renew it")).to_have_count(0)
    page.get_by_role("link", name="Users").click()
    user, dialog = table_row(page, "analyst"), page.get_by_role("dialog")
    first = new_key(page, "Add user", {"Name": "analyst", "Days": "30"})
    expect(user).to_contain_text(re.compile("runner in default.*Expires"))
    assert roles(first) == {"default": "runner"} and first not in page.content()
    audit(page, "users")
    fits_a_phone(page, "users")

    button(user, "Set role").click()
    dialog.get_by_label("Project").select_option("*")
    dialog.get_by_label("Role").select_option("viewer")
    expect(dialog.locator(".notice")).to_contain_text("analyst stays runner in default")
    audit(page, "role")
    button(dialog, "Set role").dblclick()
    acknowledge(page, "viewer in all projects")
    expect(user).to_contain_text("viewer in all projects")

    button(user, "Set role").click()
    expect(dialog.get_by_label("Project")).to_have_value("*")
    expect(dialog.get_by_label("Role")).to_have_value("viewer")
    dialog.get_by_label("Project").select_option("default")
    expect(dialog.get_by_label("Role")).to_have_value("runner")
    expect(dialog.locator(".notice")).to_have_count(0)
    dialog.get_by_label("Role").select_option("none")
    expect(dialog.locator(".notice")).to_contain_text("analyst stays viewer in default")
    audit(page, "role-warning")
    button(dialog, "Cancel").click()

    confirm(page, "Revoke", within=user)
    second = new_key(page, "Add key", within=user, inspect=lambda: audit(page, "key"))
    assert (roles(first), roles(second)) == (401, {"*": "viewer", "default": "runner"})

    team.rpc(
        second, "workflow.TrackedRunService/CreateRun", runId={**SCOPE, "name": "left"}, taskSpec={"taskTemplate": {}}
    )
    submit_dialog(page, "Remove", {}, user)
    expect(user).to_have_count(0)
    acknowledge(page, "Still active: run left in default/development")
    assert roles(second) == 401


@pytest.mark.parametrize("role", ["runner", "admin"])
def test_a_role_in_one_project_manages_nothing_of_the_server(page, team, role):
    team.rpc(
        team.owner, "secret.SecretService/CreateSecret", id={"name": "everywhere"}, secretSpec={"stringValue": "x"}
    )
    log_in(page, team, f"{PROJECT}/secrets", {"default": role})
    expect(button(page, "Log out")).to_be_visible()
    expect(table_row(page, "everywhere")).to_be_visible()
    expect(button(page, "Create secret")).to_have_count(int(role == "admin"))
    expect(button(page, "Delete")).to_have_count(0)
    expect(page.get_by_role("link", name="Users")).to_have_count(0)
    page.get_by_role("link", name="Overview").click()
    expect(region(page, "Load now")).not_to_contain_text(re.compile("Disk|certificate"))


def test_a_large_upload_passes_the_guard_whole_and_stays_out_of_the_audit_log(page, team):
    open_run(page, team, "upload", "runner")
    post = "async (url) => (await fetch(url, {method: 'POST', body: 'private '.repeat(2 ** 20)})).json()"
    stored = page.evaluate(post, "/wingbeat/uploads/default/development/a.txt")
    assert Path(stored["uri"]).stat().st_size == 8 * 2**20
    (entry,) = [each for each in team.users("audit") if each["operation"].startswith("uploads/")]
    assert entry["outcome"] == "ok" and "private" not in str(entry)
