"""With --auth, over TLS."""

import pytest
from playwright.sync_api import expect
from tests.auth.conftest import Team

from .conftest import PROJECT, SCOPE, button, confirm, heading_says, watched_page
from .test_accessibility import audit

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
    expect(page.get_by_label("Key")).to_be_visible()
    audit(page, "login")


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


def test_a_view_opened_without_a_connection_appears_with_it(page, team):
    open_run(page, team, "offline", "viewer")
    page.context.set_offline(True)
    page.get_by_role("link", name="Secrets").click()
    expect(page.get_by_text("It will open when the server is back.")).to_be_visible()
    page.context.set_offline(False)
    heading_says(page, "Secrets")
