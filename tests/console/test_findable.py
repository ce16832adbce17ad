"""What a run holds can be found, and belongs to what is chosen."""

import re

import httpx
import pytest
from playwright.sync_api import expect
from tests.support.waiting import until

from .conftest import PROJECT, button, region, row, tab, table_row, watched_page
from .test_attention import check
from .test_flows import day

pytestmark = [pytest.mark.browser, pytest.mark.slow]


@pytest.fixture
def page(chromium, flows):
    with watched_page(chromium, flows.url, viewport={"width": 1280, "height": 800}) as page:
        yield page


def finished(flows, task, *arguments):
    run = flows.start("findable", task, *arguments)
    flows.finish(run)
    return f"{PROJECT}/runs/{run}"


def test_an_attempt_has_its_own_error_and_line(page, flows, tmp_path):
    page.goto(finished(flows, "twice", "--marker", str(tmp_path / "marker")) + "?view=code")
    expect(page.locator("[data-failed]")).to_contain_text("the second error")
    page.get_by_label("Attempt", exact=True).select_option("1")
    expect(region(page, "Action")).to_contain_text("the first error")
    expect(page.locator("[data-failed]")).to_contain_text("the first error")
    expect(region(page, "Action")).not_to_contain_text("the second error")
    expect(region(page, "First failure")).not_to_contain_text("the first error")


def test_a_hit_late_in_a_long_line_is_found_and_shown_in_context(page, flows):
    page.goto(finished(flows, "chatty") + "?view=log&tab=logs")
    log = page.get_by_role("log", name="Log of the run")
    page.get_by_label("Search the run's log").fill("needle")
    expect(log.locator("mark")).to_be_in_viewport()
    page.get_by_label("Search the log").fill("needle")
    expect(region(page, "Action").locator("mark")).to_be_in_viewport()
    check(page, "log-hit")
    log.get_by_title("Show in context").click()
    expect(page.get_by_label("Search the run's log")).to_have_value("")
    expect(log.locator("[aria-current] mark")).to_be_in_viewport()
    expect(log.get_by_text("line 199")).to_be_in_viewport()
    expect(log.get_by_text("line 201")).to_be_in_viewport()
    check(page, "log-context")


def test_the_failed_row_stays_in_view_when_the_banner_grows(page, flows):
    path, held = finished(flows, "many_steps"), []
    page.route("**/code?*", lambda route: held.append(route))  # The banner gets its last line from this response.
    page.goto(path)
    expect(row(page, "last_step")).to_have_attribute("aria-selected", "true")
    expect(row(page, "last_step")).to_be_in_viewport(ratio=0.9)
    until(lambda: page.evaluate("1") and held, 30, "the request for the code")
    held[0].continue_()
    expect(region(page, "First failure")).to_contain_text("raise LookupError")
    expect(row(page, "last_step")).to_be_in_viewport(ratio=0.9)


def test_every_stored_file_can_be_told_apart_and_downloaded(page, flows):
    def download(place, name):
        with page.expect_download() as started:
            page.get_by_role("group", name=place, exact=True).get_by_role("link", name=f"Download {name}").click()
        return started.value

    page.goto(finished(flows, "store"))
    tab(page, "Inputs & outputs")
    assert download("o0.weights", "weights.txt").path().read_text() == "content of weights.txt"
    assert download("o1", "b/part.txt").path().read_text() == "content of b/part.txt"
    assert download("o2[1]", "part.txt").path().read_text() == "content of b/part.txt"
    assert download("o3", "00000.parquet").suggested_filename == "00000.parquet"
    check(page, "stored-files")
    button(page, "Next files").click()
    assert download("o1", "c/21.txt").suggested_filename == "21.txt"
    button(page, "Show 2 more").click()
    assert download("o2[11]", "09.txt").path().read_text() == "content of c/09.txt"


def test_long_lists_are_compared_at_their_first_difference(page, flows):
    finished(flows, "scores", "--last", "-1")
    page.goto(finished(flows, "scores", "--last", "-2") + "/compare")
    expect(region(page, "Outputs").locator("pre")).to_have_text([f"First difference, at [120]: {n}" for n in (-1, -2)])


def test_all_inputs_of_a_task_are_in_view(page, flows):
    flows.flyte("deploy", "findable.py", "env")
    page.goto(f"{PROJECT}/tasks/findable.wide")
    expect(table_row(region(page, "Inputs"), "ninth")).to_be_in_viewport(ratio=0.9)


def test_looking_at_a_scheduled_time_does_not_select_it(page):
    page.goto(f"{PROJECT}/triggers/flows.load/daily?until=2021-03-31")
    day(page, 20).click()
    expect(page.get_by_role("group", name="Scheduled time", exact=True)).to_contain_text("Mar 20")
    expect(button(page, "Backfill selection")).to_be_disabled()
    page.get_by_label("Select for a backfill").check()
    day(page, 22).click(modifiers=["Control"])
    day(page, 25).click()
    expect(button(page, "Backfill 2 times")).to_be_enabled()
    check(page, "schedule-selection")


def test_a_trigger_that_has_started_a_run_has_fired(page, flows):
    flows.flyte("deploy", "--domain", "production", "flows.py", "env")
    flows.wingbeat("backfill", "daily", "--domain", "production", "--from", "2021-03-01", "--to", "2021-03-01")
    page.goto(f"{PROJECT.replace('development', 'production')}/triggers")
    expect(table_row(page, "daily")).to_contain_text(re.compile("just now|min ago"))


def test_a_hit_late_in_a_long_line_of_an_app_is_found(page, flows):
    flows.flyte("serve", "web.py", "env")
    (app,) = httpx.post(f"{flows.url}/wingbeat/apps/list").json()
    httpx.get(f"{app['url']}/?{'x' * 5000}needle", timeout=60).raise_for_status()
    page.goto(f"{PROJECT}/apps/web")
    page.get_by_label("Search recent lines").fill("needle")
    expect(page.get_by_role("log").locator("mark")).to_have_text("needle")
