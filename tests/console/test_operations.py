import re
import sqlite3
import sys

import httpx
import pandas
import pytest
from playwright.sync_api import expect

from .conftest import (
    LAB,
    PROGRAMS,
    PROJECT,
    SCOPE,
    acknowledge,
    button,
    confirm,
    heading_says,
    new_key,
    open_dialog,
    region,
    returns,
    row,
    submit_dialog,
    tab,
    table_row,
)
from .test_accessibility import audit

pytestmark = [pytest.mark.browser, pytest.mark.slow]


def test_filters_stay_in_the_url_and_runs_abort_in_bulk(page, shop):
    page.goto(f"{PROJECT}/runs")
    page.get_by_label("Search runs").fill("BULK")
    expect(page.get_by_text("No runs match.")).to_be_visible()
    for name in ("bulk-1", "bulk-2"):
        shop.submit(name, "backfill")
    rows = page.locator("tbody tr")
    expect(rows).to_have_count(2)
    page.get_by_label("Select all unfinished runs").check()
    confirm(page, "Abort 2 runs")
    page.get_by_label("Status").select_option("aborted")
    expect(page).to_have_url(f"{PROJECT}/runs?q=BULK&show=aborted")
    page.reload()
    expect(rows).to_have_count(2)
    page.goto(f"{PROJECT}/runs?show=paused")
    expect(rows).to_contain_text([re.compile("Waiting for a signal.*release-candidate")])
    page.get_by_label("Domain").select_option("staging")
    expect(page.locator("pre")).to_contain_text(" run -p default -d staging --data-dir .. hello.py")


def test_a_typo_in_the_project_or_domain_is_reported(page):
    page.goto("/v2/domain/development/project/typo/runs")
    expect(page.get_by_role("alert")).to_contain_text("project 'typo' not found")
    page.goto("/v2/domain/a;b/project/default/runs")
    expect(page.get_by_role("alert")).to_contain_text('no domain "a;b"')
    expect(page.locator("pre")).to_contain_text(" hello.py main")


def test_launch_from_the_form_and_rerun_from_json(page):
    page.goto(f"{PROJECT}/tasks/shop.configure")
    expect(region(page, "Inputs")).to_contain_text("dict[str, float]")
    button(page, "Launch").click()
    expect(page.get_by_label("seed")).to_have_accessible_description("int, required")
    button(page, "Edit as JSON").click()
    expect(page.get_by_role("textbox", name="Inputs")).to_have_value(re.compile('"seed": ""'))
    button(page, "Edit as form").click()
    button(page, "Start run").click()
    expect(page.get_by_role("alert")).to_contain_text(["options.rate must be a number", "seed must be an integer"])
    page.get_by_label("rate", exact=True).press_sequentially("0.05")
    page.get_by_label("seed").fill("1.5")
    button(page, "Start run").click()
    expect(page.get_by_role("alert")).to_contain_text("seed must be an integer, not 1.5")
    page.get_by_label("seed").fill(str(2**63 - 1))
    button(page, "Add to tags").click()
    page.locator("#input_tags_0").fill("a\nb")
    page.get_by_label("mode").select_option(label="exact")
    page.get_by_role("combobox", name="limit").select_option(label="integer")
    page.get_by_role("textbox", name="limit").fill("7")
    button(page, "Start run").click()
    rest = r"Options(rate=0.05, steps=10) ['a\nb'] False exact 7 {'a': 1.0}"
    returns(page, f"{2**63 - 1} {rest}")
    button(page, "Rerun").click()
    button(page, "Edit as JSON").click()
    editor = page.get_by_role("textbox", name="Inputs")
    editor.fill(editor.input_value().replace(str(2**63 - 1), str(2**62 + 1)))
    page.get_by_label("Run name").fill("edited")
    button(page, "Start run").click()
    heading_says(page, "edited")
    returns(page, f"{2**62 + 1} {rest}")


def test_toggle_a_trigger_and_rerun_its_run_for_another_time(page, shop):
    page.goto(f"{PROJECT}/triggers/shop.audit/leap-day")
    expect(table_row(page, "0 6 29 2 *").locator("time").first).to_have_attribute(
        "datetime", re.compile("-02-29T06:00:00Z")
    )
    for upcoming in (0, 3):
        page.get_by_role("switch").press("Space")
        expect(table_row(page, "0 6 29 2 *").locator("time")).to_have_count(upcoming)
    changes = ["Activated by hand", "Deactivated by hand", "Activated by a deployment"]
    expect(region(page, "History").locator("tbody tr")).to_contain_text(changes)
    expect(region(page, "History")).to_contain_text("holds until a deployment changes")
    fired = {
        "runId": {**SCOPE, "name": "fired"},
        "triggerName": {**SCOPE, "taskName": "shop.audit", "name": "leap-day"},
        "runStartTime": "2020-02-29T06:00:00Z",
    }
    httpx.post(f"{shop.url}/flyteidl2.workflow.RunService/CreateRun", json=fired).raise_for_status()
    page.get_by_role("link", name="fired").click()
    tab(page, "Inputs & outputs")
    expect(region(page, "Inputs")).to_have_text(f"Inputsday datetime{fired['runStartTime']}")
    button(page, "Rerun").click()
    expect(page.get_by_label("day")).to_have_value(fired["runStartTime"])
    page.get_by_label("day").fill("2024-02-29T06:00:00Z")
    button(page, "Start run").click()
    expect(page.get_by_role("dialog")).to_be_hidden()
    returns(page, "audited 2024")
    page.get_by_role("link", name="Triggers").click()
    submit_dialog(page, "Run now", {}, None)
    returns(page, re.compile("audited 20(?!2[04])"))
    expect(page.get_by_role("link", name="leap-day")).to_be_visible()


def test_a_triggers_page_shows_its_irregular_ticks(page, shop):
    tick = (
        "local",
        SCOPE["project"],
        SCOPE["domain"],
        "shop.audit",
        "leap-day",
        10**15,
        10**14,
        3,
        "missed",
        "<b>",
        "",
    )
    with sqlite3.connect(shop.data / "wingbeat.db") as database:
        database.execute(f"INSERT INTO trigger_ticks VALUES ({', '.join('?' * len(tick))})", tick)
    page.goto(f"{PROJECT}/triggers/shop.audit/leap-day")
    expect(page.get_by_role("row").filter(has_text="missed")).to_contain_text(re.compile("1973.* to .*2001.*<b>"))
    with sqlite3.connect(shop.data / "wingbeat.db") as database:
        database.execute("UPDATE trigger_ticks SET due_at = strftime('%s') * 1000000")
    page.get_by_role("link", name="Overview").click()
    expect(region(page, "Late schedules")).to_contain_text(re.compile("leap-day.*3 missed"))


def test_backfill_a_trigger_and_stop_a_backfill(page, shop):
    shop.flyte("deploy", "--domain", "staging", "nightly.py", "env", cwd=PROGRAMS)
    page.goto(f"{PROJECT.replace(SCOPE['domain'], 'staging')}/triggers/nightly.load/daily")
    newest = region(page, "Backfills").locator("tbody tr").first
    dialog = page.get_by_role("dialog")
    open_dialog(page, "Backfill a range", {"First day": "2020-12-29", "Last day": "2020-12-30"})
    button(dialog, "Start 2 runs").dblclick()
    acknowledge(page, "with 2 runs")
    expect(newest).to_contain_text(re.compile("finished.*2 succeeded"))
    open_dialog(page, "Backfill a range", {"First day": "2021-01-05", "Last day": "2021-01-04", "Runs at a time": "2"})
    expect(dialog).to_contain_text("after its end")
    dialog.get_by_label("First day").fill("2020-12-30")
    expect(dialog).to_contain_text("This starts 6 runs")
    dialog.get_by_label("Skip the times").check()
    button(dialog, "Start 5 runs").click()
    acknowledge(page, "with 5 runs")
    for progress in ("1 skipped", "1 succeeded", "2 running", "2 pending"):
        expect(newest).to_contain_text(progress)
    open_dialog(page, "Backfill a range", {"First day": "2020-12-30", "Last day": "2021-01-04"})
    expect(dialog).to_contain_text("one backfill at a time")
    expect(button(dialog, "Start 6 runs")).to_be_disabled()
    button(dialog, "Cancel").click()
    confirm(page, "Stop backfill")
    expect(newest).to_contain_text("4 cancelled")


def test_a_viewer_is_offered_no_operation(page):
    """test_session.py has real roles, on a server without tasks and apps."""
    page.route("**/v1/session", lambda route: route.fulfill(json={"user": "guest", "roles": {"default": "viewer"}}))
    operations = re.compile(
        "Abort|Rerun|Recover|Yes|Launch|Run now|Stop|Split|Roll back|Change|Add key|Create|Delete|Backfill"
    )
    for path, loaded in {
        "tasks/shop.audit": ("leap-day", "datetime"),
        "triggers/shop.audit/leap-day": ("Overlap policy", "Time zone"),
        "secrets": ("price-key",),
        "apps/web": ("Revisions",),
        "runs/bad-depth": ("Jump to first failure",),
        "runs/release-candidate": ("Jump to signal",),
    }.items():
        page.goto(f"{PROJECT}/{path}")
        for text in ("guest", *loaded):
            expect(page.get_by_text(text).first).to_be_visible()
        expect(page.get_by_role("button", name=operations)).to_have_count(0)
        expect(page.get_by_role("switch", disabled=False)).to_have_count(0)
    button(page, "Jump to signal").click()
    expect(page.get_by_text("Ship it?")).to_be_visible()
    expect(page.get_by_role("button", name=operations)).to_have_count(0)


def test_operate_an_app(page, shop):
    page.goto(f"{PROJECT}/apps/web")
    expect(region(page, "Requests per second").locator("svg")).to_be_visible()
    (app,) = httpx.post(f"{shop.url}/wingbeat/apps/list").json()
    with page.expect_response(lambda got: "/app?" in got.url and any(s["rate"] for s in got.json()["history"])):
        httpx.get(f"{app['url']}/?from-the-test", timeout=60).raise_for_status()
    expect(page.get_by_role("log")).to_contain_text("from-the-test")
    confirm(page, "Split traffic", {"Revision 1": "30"})
    revisions = region(page, "Revisions").locator("tbody tr")
    expect(revisions).to_contain_text(["70%", "30%"])
    confirm(page, "Stop")
    submit_dialog(page, "Roll back", {}, None)
    acknowledge(page, "as revision 3. It stays stopped")
    expect(revisions).to_have_count(3)
    heading_says(page, "Stopped")
    confirm(page, "Start")
    heading_says(page, re.compile("Running|Idle"))


def test_queues_count_their_actions_and_the_theme_is_kept(page):
    page.goto(f"{PROJECT}/capacity")
    cells = ["serial", "1", "None", "None", "allow", "0", "2", "Open", "Pause"]
    expect(region(page, "Queues").get_by_role("cell")).to_have_text(cells)
    expect(region(page, "Reserved by").get_by_role("link").first).to_be_visible()
    button(page, "Dark theme").click()
    page.reload()
    expect(page.locator("html")).to_have_attribute("data-mantine-color-scheme", "dark")


def test_the_list_of_runs_follows_page_tokens(page):
    page.route(
        "**/wingbeat/v1/runs?*", lambda route: route.continue_(url=route.request.url.replace("limit=50", "limit=1"))
    )
    page.goto(f"{PROJECT}/runs")
    run = page.locator("tbody a").first
    newest = run.inner_text()
    button(page, "Next").click()
    expect(run).not_to_have_text(newest)
    button(page, "Previous").click()
    expect(run).to_have_text(newest)
    page.go_back()
    page.reload()
    expect(run).not_to_have_text(newest)
    button(page, "First").click()
    expect(run).to_have_text(newest)


def test_a_rerun_keeps_unedited_inputs_and_its_fan_out_appears_live(page, shop):
    def inputs(run):
        request = {"actionId": {"run": {**SCOPE, "name": run}, "name": "a0"}}
        answer = httpx.post(f"{shop.url}/flyteidl2.workflow.RunService/GetActionData", json=request)
        return [each for each in answer.json()["inputs"]["literals"] if each["name"] != "steps"]

    shop.run(sys.executable, "varied.py", str(shop.data / "flyte.yaml"), cwd=PROGRAMS)
    page.goto(f"{PROJECT}/runs/varied")
    button(page, "Rerun").click()
    page.get_by_label("steps").fill("120")
    page.get_by_label("Run name").fill("wide")
    expect(page.get_by_role("dialog")).not_to_contain_text("Unsupported")
    button(page, "Start run").click()
    expect(row(page, "120 succeeded")).to_be_visible()
    assert inputs("wide") == inputs("varied")
    page.reload()  # Now it takes two pages.
    expect(row(page, "120 succeeded")).to_be_visible()
    assert page.get_by_role("treeitem").count() < 50
    for key in ("End", "Enter"):
        page.get_by_role("tree").press(key)
    returns(page, "119")


def test_a_launch_form_uploads_files_and_picks_a_date(page, shop):
    def upload(field, name, content):
        with page.expect_file_chooser() as chooser:
            button(page.locator(".mantine-Group-root").filter(has=page.get_by_label(field)), "Upload").click()
        chooser.value.set_files({"name": name, "mimeType": "application/octet-stream", "buffer": content})

    shop.flyte("deploy", "--domain", "production", "lab.py", "env", cwd=PROGRAMS)
    page.goto(f"{LAB}/tasks/lab.ingest")
    button(page, "Launch").click()
    upload("table", "orders.txt", b"12")
    expect(page.get_by_role("alert")).to_have_text("orders.txt is not a .parquet file.")
    upload("notes", "año 1.txt", b"x" * 3_000_000)
    upload("table", "orders.parquet", pandas.DataFrame({"orders": [12, 7]}).to_parquet())
    expect(page.get_by_text("Uploaded año 1.txt (2.9 MiB)")).to_be_visible()
    page.get_by_label("since").fill("2030-01-31T09:30")
    expect(page.get_by_text("Read as UTC")).to_be_visible()
    page.get_by_label("since").fill("2030-01-31T09:30:00+02:00")
    expect(page.get_by_text("Read as UTC")).to_be_hidden()
    button(page, "Pick a date").click()
    button(page, "Next month").click()
    audit(page, "upload")
    button(page, "14 February 2030").click()
    expect(page.get_by_label("since")).to_have_value("2030-02-14T09:30:00+02:00")
    button(page, "Start run").click()
    returns(page, "año 1.txt 3000000 19 2030-02-14 09:30")


def test_change_the_overlap_policy(page, shop):
    shop.flyte("deploy", "--domain", "production", "nightly.py", "env", cwd=PROGRAMS)
    page.goto(f"{LAB}/triggers/nightly.load/daily")
    expect(region(page, "Overlap policy")).to_contain_text("allow: A new run starts")
    button(page, "Change policy").click()
    page.get_by_role("radio", name="queue").check()
    audit(page, "overlap")
    button(page.get_by_role("dialog"), "Change policy").dblclick()
    acknowledge(page, "is now queue")
    expect(region(page, "Overlap policy")).to_contain_text("queue: A new run waits")
    shop.flyte("deploy", "--domain", "production", "nightly.py", "env", cwd=PROGRAMS)
    expect(region(page, "Overlap policy")).to_contain_text("allow: A new run starts")


def test_create_replace_and_delete_a_secret(page, shop):
    secret, dialog = table_row(page, "lab-token"), page.get_by_role("dialog")
    page.goto(f"{LAB}/secrets")
    confirm(page, "Create secret", {"Name": "lab-token", "Value": "first-value"})
    expect(secret).to_contain_text("production")
    assert "first-value" not in page.content()
    page.goto(shop.lab("first-token", "token_length"))
    returns(page, "11 characters")

    page.goto(f"{LAB}/secrets")
    button(secret, "Replace").click()
    button(dialog, "Replace").click()
    expect(dialog).to_contain_text("Either enter a value or choose a file.")
    dialog.get_by_label("Or a file").set_input_files(
        {"name": "a.pem", "mimeType": "text/plain", "buffer": b"two\nlines"}
    )
    audit(page, "secret")
    button(dialog, "Replace").click()
    acknowledge(page, "Replaced lab-token of default/production.")
    page.goto(shop.lab("second-token", "token_length"))
    returns(page, "9 characters")

    page.goto(f"{LAB}/secrets")
    confirm(page, "Delete", within=secret)
    expect(secret).to_be_hidden()


def test_add_and_revoke_a_key_of_an_app(page, shop):
    page.goto(f"{PROJECT}/apps/web")
    key = new_key(page, "Add key", {"Name": "billing"})
    expect(table_row(page, "billing")).to_be_visible()
    assert key not in page.content()
    table_row(page, "billing").scroll_into_view_if_needed()
    audit(page, "app-keys")

    dialog, same = open_dialog(page, "Revoke", {}), {**SCOPE, "name": "web", "key": "billing"}
    for route in ("remove-key", "add-key"):
        httpx.post(f"{shop.url}/wingbeat/apps/{route}", json=same).raise_for_status()
    button(dialog, "Revoke").click()
    expect(dialog.get_by_role("alert")).to_contain_text("Someone has replaced the key billing")
    assert len(httpx.post(f"{shop.url}/wingbeat/apps/keys").json()) == 1
    page.reload()
    confirm(page, "Revoke")
    expect(region(page, "API keys")).to_contain_text("no API keys")
    assert httpx.post(f"{shop.url}/wingbeat/apps/keys").json() == []


def test_slurm_jobs_are_shown_on_the_pages_of_capacity_apps_and_actions(page):
    """tests/slurm has the route with real jobs."""
    amount = {"cpus": 4, "memory": 1 << 30, "gpus": 1}
    job = {"id": "41_2", "state": "running", "reason": "", "partition": "gpu", "nodes": "node[1-2]", "app": ""}
    job |= {"deadline": "2100-01-01T00:00:00Z", "actions": ["release-candidate/a0"], "requested": amount}
    job |= {"project": "default", "domain": "development"}
    listed = {"counts": {"running": 1, "pending": 0}, "allocated": amount, "jobs": [job]}
    page.route("**/v1/session", lambda route: route.fulfill(json={"user": "", "roles": {}, "slurm": True}))
    page.route("**/v1/jobs*", lambda route: route.fulfill(json=listed))
    for path, name in (("capacity", "Slurm jobs"), ("apps/web", "Slurm jobs"), ("runs/release-candidate", "Slurm job")):
        page.goto(f"{PROJECT}/{path}")
        expect(region(page, name)).to_contain_text(re.compile(r"41_2.*running.*gpu.*node\[1-2\].*\d+ ?[dh]"))
    page.goto(f"{PROJECT}/capacity")
    expect(region(page, "Slurm jobs")).to_contain_text(re.compile("1 running, 4 CPUs, 1(.0)? GiB and 1 GPU allocated"))
