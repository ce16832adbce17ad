"""Details of single views, in Chromium."""

import re

import pytest
from playwright.sync_api import expect

from .conftest import PHONE, PROJECT, button, confirm, region, submit_dialog, table_row, watched_page
from .test_accessibility import audit
from .test_flows import day

pytestmark = [pytest.mark.browser, pytest.mark.slow]
TRIGGER = f"{PROJECT}/triggers/flows.load/daily"


@pytest.fixture
def page(chromium, flows):
    with watched_page(chromium, flows.url) as page:
        yield page


def test_dragging_selects_a_range_that_stays_selected_on_other_pages(page):
    page.goto(TRIGGER)
    page.get_by_label("Go to date").fill("2021-03-31")
    day(page, 1).hover()
    page.mouse.down()
    day(page, 9).hover()
    day(page, 3).hover()
    page.mouse.up()
    day(page, 20).hover()
    expect(page.get_by_role("listbox").get_by_role("option", selected=True)).to_have_count(3)
    audit(page, "schedule")
    button(page, "Later").click()
    page.get_by_role("option", name="Apr 1, 2021, 06:00 UTC+02:00").click(modifiers=["Control"])
    expect(button(page, "Backfill 4 times")).to_be_enabled()
    button(page, "Clear selection").click()
    expect(button(page, "Backfill selection")).to_be_disabled()


def test_times_are_selected_by_touch(chromium, flows):
    with watched_page(chromium, flows.url, viewport=PHONE, has_touch=True, is_mobile=True) as page:
        page.goto(f"{TRIGGER}?until=2021-03-31")
        for number in (2, 30, 31, 30):
            day(page, number).tap()
            page.get_by_label("Select for a backfill").tap()
        assert day(page, 31).bounding_box()["width"] >= 24
        expect(page.locator("html")).to_have_js_property("scrollWidth", PHONE["width"])
        button(page, "Backfill 2 times").tap()
        expect(button(page, "Start 2 runs")).to_be_in_viewport()


def test_capacity_shows_the_quota_and_the_run_limits(page):
    page.goto(f"{PROJECT}/capacity")
    expect(region(page, "Quota of project default")).to_contain_text(re.compile(r"CPUs\d of 3 reserved"))
    expect(table_row(page, "warehouse")).to_contain_text("None1Noneskip")


def test_a_long_word_in_an_error_leaves_the_other_columns_in_view(page, flows):
    flows.submit("long-word", "reject", "--size", "400")
    page.goto(f"{PROJECT}/overview")
    expect(page.get_by_role("link", name="long-word")).to_be_visible()
    assert (
        region(page, "Failed, and not recovered").locator(".table").evaluate("(t) => t.scrollWidth - t.clientWidth")
        == 0
    )


def test_a_secret_that_exists_is_to_be_replaced(page):
    page.goto(f"{PROJECT}/secrets")
    confirm(page, "Create secret", {"Name": "twice", "Value": "a"})
    submit_dialog(page, "Create secret", {"Name": "twice", "Value": "b"}, None)
    expect(page.get_by_role("alert")).to_contain_text("Replace")
    expect(page.get_by_role("alert")).not_to_contain_text("flyte")


def test_a_run_that_succeeded_warns_that_its_replay_differed(page, flows):
    run = flows.start("draft", "main")
    assert flows.finish(run)["phase"] == "SUCCEEDED"
    page.goto(f"{PROJECT}/runs/{run}")
    notice = page.locator(".notice[data-state=waiting]")
    expect(notice).to_contain_text("`name` was '<b>draft-0</b>', and is now '<b>draft-1</b>'")
