"""Pages that ask about history, on a server with more runs than fit one page."""

import asyncio
import datetime as dt
import re
from concurrent.futures import ThreadPoolExecutor

import pytest
from playwright.sync_api import expect
from tests.pages.made import START, Maker, MemoryLogs, P

from wingbeat.database import Records, open_database
from wingbeat.resources import ErrorInfo
from wingbeat.storage import FolderStorage

from .conftest import PROJECT, Flows, button, heading_says, region, table_row, watched_page
from .test_attention import check
from .test_flows import day

pytestmark = [pytest.mark.browser, pytest.mark.slow]


async def write_history(data):
    """Finished runs of the last hours. Running so many would take minutes."""
    db = await open_database(data / "wingbeat.db")
    make = Maker(Records(db), FolderStorage(data / "unused"), MemoryLogs())
    seconds = iter(range(int((dt.datetime.now(dt.UTC) - START).total_seconds()) - 7200, 0, 10))

    async def add(run, task, error="", *, action="a0", domain="development"):
        at, parent = next(seconds), "" if action == "a0" else "a0"
        id = await make.action(make.run_id(run, "default", domain), action, name=task, parent=parent, at=at)
        failure = ErrorInfo(error, "KeyError") if error else None
        await make.go(id, P.FAILED if error else P.SUCCEEDED, at=at, error=failure)

    await add("good", "train")
    await add("bad", "train", "'Échec' at rate=5.0")
    for n in range(10):
        await add(f"direct-{n}", "clean")
    await add("caller", "train")
    await add("caller", "clean", "'row'", action="child")
    for n in range(105):
        await add(f"later-{n}", "train")
    for n in range(55):
        await add(f"import-{n}", "ingest", f"'column{n}'")
    await add("report", "report", "17")
    await add("staged", "ingest", "17", domain="staging")
    await db.close()


@pytest.fixture(scope="module")
def history(tmp_path_factory):
    home = tmp_path_factory.mktemp("history")
    server = Flows(home / "data", home, "--cpus", "4")
    server.env["OUTAGE"] = str(home / "outage")
    server.up()
    try:
        with ThreadPoolExecutor() as thread:  # Playwright has this thread's event loop.
            thread.submit(asyncio.run, write_history(server.data)).result()
        yield server
    finally:
        server.stop()


@pytest.fixture
def page(chromium, history):
    with watched_page(chromium, history.url) as page:
        yield page


def test_an_old_run_is_compared_with_the_last_success_before_it(page):
    page.goto(f"{PROJECT}/runs/bad")
    button(page, "Compare").click()
    expect(page.get_by_label("With run")).to_have_value("good")
    expect(page.get_by_role("link", name="good", exact=True)).to_be_visible()


def test_a_failed_call_by_a_parent_comes_before_a_tasks_older_runs(page):
    page.goto(f"{PROJECT}/tasks")
    icons = table_row(page, "env.clean").get_by_role("img")
    expect(icons).to_have_count(10)
    assert [each.get_attribute("aria-label") for each in icons.all()] == ["Failed", *["Succeeded"] * 9]
    check(page, "tasks-history")
    icons.first.click()
    heading_says(page, "caller")


def test_every_failed_run_is_reached_and_told_apart(page):
    page.goto("/v2/overview")
    failures = region(page, "Failed, and not recovered")
    expect(table_row(failures, "staged")).to_contain_text("KeyError: 17env.ingestdefault/staging")
    expect(table_row(failures, "env.report")).to_contain_text("default/development")
    check(page, "failure-groups")
    button(failures, "Show all 55 runs").click()
    expect(failures.locator("tbody tr")).to_have_count(50)
    button(failures, "Next").click()
    expect(failures.locator("tbody tr")).to_contain_text([f"import-{n}KeyError: 'column{n}'" for n in range(4, -1, -1)])
    check(page, "failure-group")
    failures.get_by_role("link", name="import-0").click()
    heading_says(page, "Failed")
    page.go_back()
    expect(failures.locator("tbody tr")).to_have_count(5)
    button(failures, "Show all errors").click()
    expect(table_row(failures, "staged")).to_be_visible()


def test_capacity_shows_what_waits_in_other_domains(page, history):
    for domain in ("staging", "production"):
        history.flyte("run", "--domain", domain, "--name", f"in-{domain}", "flows.py", "release")
    page.goto(f"{PROJECT}/capacity")
    waiting = region(page, "Waiting for a signal")
    expect(waiting).to_contain_text("2 actions in all domains")
    check(page, "capacity-domains")
    waiting.get_by_role("link", name="in-staging").click()
    heading_says(page, "Waiting for a signal")


def test_a_rerun_for_another_day_leaves_its_time_failed(page, history):
    def rerun(time):
        page.goto(f"{PROJECT}/triggers/flows.load/daily?until=2021-03-31")
        expect(day(page, 13)).to_have_accessible_name(re.compile("Failed"))
        day(page, 13).click()
        details = page.get_by_role("group", name="Scheduled time", exact=True)
        expect(details.get_by_role("link")).to_have_count(1)
        details.get_by_role("link").click()
        button(page, "Rerun").click()
        if time:
            page.get_by_role("dialog").get_by_role("textbox", name="day").fill(time)
        button(page, "Start run").click()
        heading_says(page, "Succeeded")

    (history.home / "outage").touch()
    history.flyte("deploy", "flows.py", "env")
    history.wingbeat("backfill", "daily", "--from", "2021-03-13", "--to", "2021-03-13", check=False)
    (history.home / "outage").unlink()
    rerun("2021-03-01T05:00")
    rerun("")
    page.goto(f"{PROJECT}/triggers/flows.load/daily?until=2021-03-31")
    expect(day(page, 13)).to_have_accessible_name(re.compile("Succeeded"))


def test_runs_are_found_by_any_part_of_their_error_and_every_status_is_a_runs(page):
    for search in ("rate=5.0", "échec"):
        page.goto(f"{PROJECT}/runs")
        page.get_by_label("Search runs").fill(search)
        expect(page.locator("tbody tr")).to_have_text([re.compile("Failedbad")])
    expect(page.get_by_label("Status")).not_to_contain_text("Recovered")
