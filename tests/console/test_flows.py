"""The main flows, which test_firefox.py repeats."""

import os
import re

import pytest
from playwright.sync_api import expect

from .conftest import PHONE, PROJECT, acknowledge, button, heading_says, region, returns, table_row, watched_page

pytestmark = [pytest.mark.browser, pytest.mark.slow]


@pytest.fixture
def page(chromium, flows):
    with watched_page(chromium, flows.url) as page:
        yield page


def picture(page, name):
    if folder := os.environ.get("CONSOLE_SCREENSHOTS"):
        page.screenshot(path=f"{folder}/{name}.png")


def day(page, number):
    return page.get_by_role("option", name=f"Mar {number}, 2021, 06:00")


def test_a_run_is_found_in_the_list_and_its_log_is_followed(page, flows, tmp_path):
    name = "follow-log"
    flows.submit(name, "follow", "--gate", str(tmp_path / "gate"))
    page.goto(f"{PROJECT}/runs")
    page.get_by_label("Search runs").fill(name)
    expect(page.locator("tbody tr")).to_have_text([re.compile(f"Running{name}")])
    page.get_by_role("link", name=name, exact=True).click()
    page.get_by_role("tab", name="Logs").click()
    expect(page.locator(".log")).to_contain_text("waiting reversed")
    (tmp_path / "gate").touch()
    expect(page.locator(".log")).to_contain_text("the gate opened")
    heading_says(page, "Succeeded")
    picture(page, "log")
    ground = page.locator(".log").evaluate("(log) => getComputedStyle(log).backgroundColor")
    expect(page.get_by_text("reversed")).to_have_css("color", ground)


def test_a_task_is_launched_after_an_input_is_corrected(page):
    page.goto(f"{PROJECT}/tasks/flows.export")
    button(page, "Launch").click()
    form = page.get_by_role("dialog")
    expect(form.locator("label")).to_contain_text(["table", "wait", "limit", "dry"])
    wait = form.get_by_role("textbox", name="wait")
    expect(wait).to_have_value("PT5M")
    form.get_by_role("combobox", name="limit").select_option(label="integer")
    expect(form.get_by_text("limit", exact=True)).to_have_count(1)
    form.get_by_role("textbox", name="limit").fill("7")
    form.get_by_role("textbox", name="table").fill("orders")
    wait.fill("soon")
    button(form, "Start run").click()
    expect(form.locator(".launch-input").filter(has=page.locator("#input_wait"))).to_contain_text("not 'soon'")
    expect(wait).to_be_focused()
    picture(page, "launch")
    wait.fill("PT8H30M")
    expect(form.get_by_role("alert")).to_have_count(0)
    button(form, "Start run").click()
    heading_says(page, "Succeeded")
    returns(page, "orders 8:30:00 7 False")
    expect(region(page, "Inputs")).to_contain_text("8h30m")


def test_times_are_selected_and_backfilled_until_they_have_succeeded(page, flows):
    (flows.home / "outage").touch()
    page.goto(f"{PROJECT}/triggers/flows.load/daily?until=2021-03-31")
    day(page, 10).click()
    day(page, 13).click(modifiers=["Shift"])
    day(page, 11).click(modifiers=["Control"])
    for key in ("ArrowUp", "Space", "Shift+ArrowRight", "Space"):
        page.keyboard.press(key)
    selected = page.get_by_role("listbox").get_by_role("option", selected=True)
    assert [each.get_attribute("data-due")[5:10] for each in selected.all()] == ["02-11", "03-10", "03-12", "03-13"]
    button(page, "Backfill 4 times").click()
    page.get_by_label("Runs at a time").fill("2")
    expect(page.get_by_role("dialog")).to_contain_text("This starts 4 runs")
    expect(page.get_by_role("dialog")).to_contain_text("to Mar 13, 2021, 06:00:00 (Europe/Berlin)")
    picture(page, "backfill")
    button(page, "Start 4 runs").click()
    acknowledge(page)
    expect(region(page, "Backfills")).to_contain_text(re.compile("finished.*1 failed"))
    expect(page.get_by_role("group", name="Results")).to_contain_text("3 succeeded1 failed")
    expect(region(page, "Runs").locator("tbody tr")).to_have_count(4)

    (flows.home / "outage").unlink()
    button(page, "Select missed and failed").click()
    expect(selected).to_have_accessible_name(re.compile("Mar 13.*UTC\\+01:00: Failed"))
    picture(page, "schedule")
    button(page, "Backfill 1 time").click()
    button(page, "Start 1 run").click()
    acknowledge(page)
    expect(day(page, 13)).to_have_accessible_name(re.compile("Succeeded"))
    day(page, 13).click()
    expect(page.get_by_role("group", name="Scheduled time", exact=True)).to_contain_text(
        re.compile("failed.*succeeded")
    )
    region(page, "Backfills").get_by_role("link").first.click()
    expect(page.locator("tbody tr")).to_have_text([re.compile("Mar 13, 2021, 06:00:00 Europe/Berlin")])
    page.locator("tbody").get_by_role("link").first.click()
    expect(page.locator(".facts").first).to_contain_text("Scheduled forMar 13, 2021, 06:00:00 Europe/Berlin")

    due = "2021-03-13 06:00:00+01:00"
    assert due in flows.wingbeat("runs", "--search", "flows.load").out
    assert due in flows.wingbeat("backfill").out
    assert f"{due}  run" in flows.wingbeat("backfill", "daily", "--from", due, "--to", due, "--dry-run").out


def test_a_condition_is_approved_on_a_phone(page, flows):
    name = "release-phone"
    flows.submit(name, "release")
    page.set_viewport_size(PHONE)
    page.goto(f"{PROJECT}/tasks")
    button(page, "Menu").click()
    picture(page, "phone-menu")
    page.get_by_role("link", name="Runs", exact=True).click()
    run = table_row(page, name)
    expect(run).to_contain_text("Waiting for a signal")
    assert page.locator(".sidebar").bounding_box()["height"] < PHONE["height"] / 10
    for part in (run.get_by_text("flows.release"), run.locator("time")):
        expect(part).to_be_in_viewport(ratio=0.99)
    picture(page, "phone-runs")
    run.get_by_role("link", name=name, exact=True).click()
    expect(page).to_have_title(re.compile("waiting for a signal"))
    for _ in range(2):  # The second time, its action is selected already.
        button(page, "Jump to signal").click()
        expect(button(page, "Yes")).to_be_in_viewport(ratio=0.99)
    picture(page, "phone-signal")
    button(page, "Yes").click()
    expect(page.get_by_text(re.compile("Answered.*: Yes"))).to_be_in_viewport()
    heading_says(page, "Succeeded")
