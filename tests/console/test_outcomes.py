"""Each operation has one effect, and its outcome stays on screen, also when a second user acts at the same time."""

import re

import pytest
from playwright.sync_api import expect
from tests.auth.conftest import Team, bearer

from .conftest import (
    PHONE,
    PROGRAMS,
    PROJECT,
    SCOPE,
    acknowledge,
    button,
    heading_says,
    open_dialog,
    region,
    row,
    submit_dialog,
    table_row,
    watched_page,
)
from .test_accessibility import audit, fits_a_phone
from .test_session import log_in

pytestmark = [pytest.mark.browser, pytest.mark.slow, pytest.mark.timeout(300)]
ADMIN = {"*": "admin"}
TASK = "close_the_books_of_the_year"


@pytest.fixture(scope="module")
def team(tmp_path_factory):
    server = Team(tmp_path_factory.mktemp("outcomes"))
    server.up()
    try:
        server.trust(server.data / "auth" / "authority.pem")
        server.flyte("deploy", "approvals.py", "env", cwd=PROGRAMS)
        server.finish(start(server, TASK, "failed"))
        yield server
    finally:
        server.stop()


@pytest.fixture
def page(chromium, team):
    with watched_page(chromium, f"https://127.0.0.1:{team.port}", viewport={"width": 1280, "height": 800}) as page:
        yield page


def start(team, task, name):
    run = {"runId": {**SCOPE, "name": name}, "taskId": {**SCOPE, "name": f"approvals.{task}"}}
    (newest,) = team.rpc(team.owner, "task.TaskService/ListVersions", taskName=run["taskId"])["versions"]
    run["taskId"]["version"] = newest["version"]
    assert "run" in team.rpc(team.owner, "workflow.RunService/CreateRun", **run, inputs={})
    return name


def run_names(team):
    return {run["run"] for run in team.http.get("/wingbeat/v1/runs", headers=bearer(team.owner)).json()["runs"]}


def double_click(page, submit):
    submit.dblclick()


def enter_twice(page, submit):
    expect(submit).to_be_enabled()
    submit.focus()
    page.keyboard.press("Enter")
    page.keyboard.press("Enter")


def twice_before_a_render(page, submit):
    expect(submit).to_be_enabled()
    submit.evaluate("(button) => { button.click(); button.click(); }")


def again_after_a_lost_response(page, submit):
    lost = []

    def lose_the_first_change(route):
        if lost or "idempotency-key" not in route.request.headers:
            return route.fallback()
        lost.append(route.fetch().status)
        return route.abort()

    page.route("**/*", lose_the_first_change)
    submit.click()
    expect(page.get_by_role("dialog").get_by_role("alert")).to_contain_text("cannot be reached")
    assert lost == [200]
    submit.click()


twice = pytest.mark.parametrize(
    "press", [double_click, enter_twice, twice_before_a_render, again_after_a_lost_response]
)


@twice
@pytest.mark.parametrize(
    ("path", "opener", "submit"),
    [
        (f"tasks/approvals.{TASK}", "Launch", "Start run"),
        ("runs/failed", "Rerun", "Start run"),
        ("runs/failed", "Recover", "Recover"),
        ("triggers", "Run now", "Run now"),
    ],
)
def test_pressing_twice_starts_one_run(page, team, path, opener, submit, press):
    before = run_names(team)
    log_in(page, team, f"{PROJECT}/{path}", ADMIN)
    press(page, button(open_dialog(page, opener, {}), submit))
    expect(page.get_by_role("dialog")).to_be_hidden()
    expect(page.locator("main")).to_be_focused()
    heading_says(page, "Failed")
    assert run_names(team) - before == {page.url.rpartition("/")[2]}


@twice
def test_pressing_twice_issues_one_key_and_shows_it(page, team, press):
    name, _ = team.user({"default": "viewer"})
    log_in(page, team, f"/v2/users?q={name}", ADMIN)
    own = page.get_by_role("row").filter(has=page.get_by_role("cell", name=name, exact=True))
    press(page, button(open_dialog(page, "Add key", {}, own), "Add key"))
    key = region(page, "New key").locator("pre").first.inner_text()
    expect(page.get_by_role("dialog").get_by_role("status")).to_be_focused()
    audit(page, "new-key")
    acknowledge(page)
    expect(button(own, "Add key")).to_be_focused()
    assert team.http.get("/wingbeat/v1/session", headers=bearer(key)).json()["user"] == name
    assert [len(user["keys"]) for user in team.users("list") if user["name"] == name] == [2]


def test_a_double_click_switches_a_trigger_once(page, team):
    log_in(page, team, f"{PROJECT}/triggers", ADMIN)
    switch, track = page.get_by_role("switch"), page.locator(".mantine-Switch-track")
    for active in (False, True):
        track.hover()
        for count in (1, 2):
            page.mouse.down(click_count=count)
            page.mouse.up(click_count=count)
            expect(switch).to_be_checked(checked=active)
        page.reload()
        expect(switch).to_be_checked(checked=active)


def test_an_approval_shows_the_answer_that_counted_and_keeps_its_place(page, team):
    other, key = team.user({"default": "runner"})
    log_in(page, team, f"{PROJECT}/overview", ADMIN)
    cards = region(page, "Waiting for a signal").locator(".card")
    names = [start(team, "release", f"release-{number}") for number in range(3)]
    expect(button(cards, "Yes")).to_have_count(3, timeout=90_000)
    page.set_viewport_size({"width": 390, "height": 1200})
    places = [card.bounding_box() for card in cards.all()]
    contested, own, waiting = cards.all()
    contested_run = contested.get_by_role("link").inner_text()
    assert "Ship it?\nIt has **2** changes." in waiting.inner_text()

    def answer_first(route):
        yes = route.request.post_data_json | {"payload": {"boolValue": True}}
        assert team.rpc(key, "workflow.RunService/SignalEvent", **yes) == {}
        route.continue_()

    page.route("**/SignalEvent", answer_first, times=1)
    button(contested, "No").click()
    expect(contested).to_contain_text(f"Answered by {other}: YesYour answer, No, did not count.")
    button(own, "No").dblclick()
    expect(own).to_contain_text(re.compile(r"Answered by user\d+: No$"))
    team.finish(contested_run)
    with page.expect_response(lambda got: "/v1/overview" in got.url and got.json()["signals"]["total"] == 1):
        expect(button(page, "Clear answered")).to_be_enabled()
    assert [card.bounding_box() for card in cards.all()] == places
    expect(contested).to_contain_text("did not count")
    audit(page, "answered")
    page.set_viewport_size({"width": 1280, "height": 800})
    audit(page, "answered-wide")
    button(page, "Clear answered").click()
    expect(cards).to_have_count(1)
    enter_twice(page, button(cards, "Yes"))
    assert [team.finish(name)["phase"] for name in names] == ["SUCCEEDED"] * 3


def test_a_timed_out_approval_has_its_markdown_and_no_missing_inputs(page, team):
    team.finish(start(team, "hurried", "hurried"))
    log_in(page, team, f"{PROJECT}/runs/hurried", ADMIN)
    expect(region(page, "First failure")).to_contain_text("approve failed first")
    expect(region(page, "First failure")).not_to_contain_text("Inputs")
    expect(page.get_by_text("with an error of its own")).to_have_count(0)
    row(page, "approve").click()
    prompt = page.locator(".markdown")
    expect(prompt.locator("strong, code")).to_have_text(["v2", "--fast"])
    expect(prompt.get_by_role("link")).to_have_text(["the notes", "chart"])
    expect(prompt).to_contain_text("the notes & this")
    expect(prompt.get_by_role("listitem").first).to_have_text("one <img src=x onerror=alert(1)>")
    expect(prompt.locator("img")).to_have_count(0)
    expect(page.get_by_text("Timed out without an answer.")).to_be_visible()
    audit(page, "markdown")
    fits_a_phone(page, "markdown")


def test_back_does_not_offer_a_recovery_again_and_the_dialog_names_the_earlier_one(page, team):
    team.finish(start(team, TASK, "twice"))
    log_in(page, team, f"{PROJECT}/runs/twice?recover=1", ADMIN)
    dialog = page.get_by_role("dialog")
    expect(dialog).to_contain_text("This runs the same code that failed.")
    expect(dialog).not_to_contain_text("already been recovered")
    button(dialog, "Recover").click()
    expect(dialog).to_be_hidden()
    recovery = page.url.rpartition("/")[2]
    page.go_back()
    expect(page.get_by_text("Recovered by")).to_be_visible()
    expect(dialog).to_be_hidden()
    button(page, "Recover").click()
    expect(dialog).to_contain_text(f"This run has already been recovered as {recovery}")
    expect(region(dialog, "Plan")).to_contain_text("Reuse")
    audit(page, "recovered")


def test_a_dialog_outlives_a_secret_that_someone_deletes(page, team):
    secret = {"id": {**SCOPE, "name": "contested"}}
    team.rpc(team.owner, "secret.SecretService/CreateSecret", **secret, secretSpec={"stringValue": "old"})
    log_in(page, team, f"{PROJECT}/secrets", ADMIN)
    dialog = open_dialog(page, "Replace", {"Value": "new"})
    team.rpc(team.owner, "secret.SecretService/DeleteSecret", **secret)
    button(dialog, "Replace").click()
    expect(table_row(page, "contested")).to_have_count(0)
    expect(dialog.get_by_role("alert")).to_contain_text("Someone has deleted contested of default/development")
    audit(page, "deleted-secret")
    page.keyboard.press("Escape")
    expect(page.locator("main :focus")).to_have_count(1)


def test_an_old_dialog_does_not_delete_a_new_secret_of_the_same_name(page, team):
    secret = {"id": {**SCOPE, "name": "rotated"}}
    team.rpc(team.owner, "secret.SecretService/CreateSecret", **secret, secretSpec={"stringValue": "old"})
    log_in(page, team, f"{PROJECT}/secrets", ADMIN)
    dialog = open_dialog(page, "Delete", {}, table_row(page, "rotated"))
    team.rpc(team.owner, "secret.SecretService/DeleteSecret", **secret)
    team.rpc(team.owner, "secret.SecretService/CreateSecret", **secret, secretSpec={"stringValue": "new"})
    button(dialog, "Delete").click()
    expect(dialog.get_by_role("alert")).to_contain_text("anew in the meantime")
    assert "secret" in team.rpc(team.owner, "secret.SecretService/GetSecret", **secret)
    team.rpc(team.owner, "secret.SecretService/DeleteSecret", **secret)


def test_a_second_abort_shows_the_first(page, team):
    log_in(page, team, f"{PROJECT}/runs/{start(team, 'release', 'twice-aborted')}", ADMIN)
    dialog = open_dialog(page, "Abort", {"Reason": "mine"})
    team.flyte("abort", "run", "twice-aborted", "--reason", "theirs")
    heading_says(page, "Aborted")
    button(dialog, "Abort").click()
    acknowledge(page, "has aborted run twice-aborted: theirs")


def test_a_late_abort_and_a_late_pause_say_what_happened(page, team):
    log_in(page, team, f"{PROJECT}/runs/{start(team, 'release', 'late')}", ADMIN)
    expect(button(page, "Jump to signal")).to_be_visible(timeout=90_000)
    dialog = open_dialog(page, "Pause", {})
    team.wingbeat("pause", "late")
    button(dialog, "Pause").click()
    acknowledge(page, "Someone had already paused run late.")
    submit_dialog(page, "Resume", {}, None)
    acknowledge(page, "Resumed run late.")
    open_dialog(page, "Abort", {})
    team.flyte("signal", "condition", "late", "approve", "true")
    heading_says(page, "Succeeded")
    button(dialog, "Abort").click()
    expect(dialog.get_by_role("alert")).to_have_text("Too late: run late had already succeeded.")


def test_the_second_click_does_not_press_what_has_appeared_under_the_pointer(page, team):
    log_in(page, team, f"{PROJECT}/capacity", ADMIN)
    submit_dialog(page, "Pause server", {}, None)
    button(page, "Done").hover()
    page.mouse.down(click_count=2)
    page.mouse.up(click_count=2)
    audit(page, "outcome")
    acknowledge(page, "Paused the server.")
    team.wingbeat("resume", "--server")


def test_run_now_fits_beside_a_long_time_zone(page, team):
    log_in(page, team, f"{PROJECT}/triggers", ADMIN)
    expect(table_row(page, "Buenos_Aires")).to_be_visible()
    audit(page, "long-zone")
    expect(button(page, "Run now")).to_be_in_viewport(ratio=0.99)


def test_the_menu_keeps_the_scope_and_works_on_a_phone(page, team):
    page.set_viewport_size(PHONE)
    log_in(page, team, "/", ADMIN)
    button(page, "Menu").click()
    page.get_by_label("Project").select_option("default")
    page.get_by_label("Domain").select_option("staging")
    page.get_by_role("link", name="Users").click()
    expect(page.get_by_label("Domain")).to_be_hidden()
    page.set_viewport_size({"width": 844, "height": 390})
    page.reload()
    page.get_by_role("link", name="Secrets").click()
    expect(page).to_have_url(re.compile("/domain/staging/project/default/secrets$"))
    page.get_by_role("link", name="Secrets").hover()
    page.mouse.wheel(0, 1000)
    expect(button(page, "Dark theme")).to_be_in_viewport(ratio=0.99)
    audit(page, "landscape")


@pytest.mark.parametrize("role", ["viewer", "runner"])
def test_empty_pages_offer_only_what_the_role_allows(page, team, role):
    log_in(page, team, "/", {"default": role})
    for section in ("runs", "tasks", "triggers", "apps", "artifacts", "secrets"):
        page.goto(f"/v2/domain/production/project/default/{section}")
        expect(button(page, "Log out")).to_be_visible()
        expect(page.get_by_text(f"No {section}")).to_be_visible()
        expect(button(page, "Copy command")).to_have_count(int(role == "runner" and section != "secrets"))
        assert str(team.data) not in page.content()
