"""The flows of test_flows.py in Firefox. Run them with `isolated` from .ci/functions.sh."""

import pytest

from .conftest import PHONE, PROJECT
from .firefox import started

pytestmark = [pytest.mark.browser, pytest.mark.slow]
HEADING = "[data-testid=heading]"


@pytest.fixture(scope="module")
def browser(tmp_path_factory):
    with started(tmp_path_factory.mktemp("firefox")) as browser:
        yield browser


@pytest.fixture
def firefox(browser):
    browser.errors.clear()
    yield browser
    assert browser.errors == []


def day(date):
    return f"[data-due^='2021-{date}']"


def test_a_run_is_found_in_the_list_and_its_log_is_followed(firefox, flows, tmp_path):
    flows.submit("follow-firefox", "follow", "--gate", str(tmp_path / "gate"))
    firefox.open(f"{flows.url}{PROJECT}/runs")
    firefox.fill("[aria-label='Search runs']", "follow-f")
    firefox.wait("tbody tr:only-child", "Runningfollow-firefox", "location.search === '?q=follow-f'")
    firefox.screenshot("runs")
    firefox.click("a", "follow-firefox")
    firefox.click("[role=tab]", "Logs")
    firefox.wait_in_view(".log [data-index]", "waiting reversed")
    (tmp_path / "gate").touch()
    firefox.wait_in_view(".log [data-index]", "the gate opened")
    firefox.wait(HEADING, "Succeeded")
    firefox.screenshot("log")


def test_a_task_is_launched_after_an_input_is_corrected(firefox, flows):
    firefox.open(f"{flows.url}{PROJECT}/tasks/flows.export")
    firefox.click("button", "Launch")
    firefox.fill("#input_table", "orders")
    firefox.fill("#input_wait", "soon")
    firefox.click("button", "Start run")
    firefox.wait_in_view(".launch-input:has(#input_wait) [role=alert]", "not 'soon'")
    firefox.wait("#input_wait", then="e === document.activeElement")
    firefox.screenshot("launch")
    firefox.fill("#input_wait", "PT8H30M")
    firefox.click("button", "Start run")
    firefox.wait(HEADING, "Succeeded")
    firefox.click("[role=tab]", "Inputs & outputs")
    firefox.wait("[aria-label=Outputs]", "orders 8:30:00 None False")


def test_times_are_selected_and_backfilled_until_they_have_succeeded(firefox, flows):
    (flows.home / "outage").touch()
    firefox.open(f"{flows.url}{PROJECT.replace('development', 'staging')}/triggers/flows.load/daily?until=2021-03-31")
    firefox.click(day("03-11"))
    firefox.click(day("03-13"), holding="Shift")
    firefox.click(day("03-12"), holding="Control")
    firefox.press("ArrowUp", "ArrowRight", "Space")
    firefox.wait("[aria-label='Scheduled time']", "Feb 13, 2021")
    firefox.click("button", "Backfill 3 times")
    firefox.fill("[name=concurrency]", "3")
    firefox.wait("[role=dialog]", "This starts 3 runs")
    firefox.screenshot("backfill")
    firefox.click("button", "Start 3 runs")
    firefox.click("button", "Done")
    for date, result in {"02-13": "failed", "03-11": "succeeded", "03-12": "inactive", "03-13": "failed"}.items():
        firefox.wait(f"{day(date)}[data-result={result}]")
    firefox.wait("[aria-label=Backfills]", "finished")
    (flows.home / "outage").unlink()
    firefox.click("button", "Select missed and failed")
    firefox.screenshot("schedule")
    firefox.click("button", "Backfill 2 times")
    firefox.click("button", "Start 2 runs")
    firefox.click("button", "Done")
    firefox.wait("[aria-label=Results]", "3 succeeded")
    firefox.wait("[aria-label=Runs] tr", "Mar 13, 2021")


def test_a_condition_is_approved_on_a_phone(firefox, flows):
    flows.submit("release-firefox", "release")
    firefox.open(f"{flows.url}{PROJECT}/tasks", **PHONE)
    firefox.click("[aria-label=Menu]")
    firefox.click("nav a", "Runs")
    firefox.wait_in_view("tbody tr", "Waiting for a signal")
    firefox.click("a", "release-firefox")
    firefox.click("button", "Jump to signal")
    firefox.wait_in_view("button", "Yes")
    firefox.screenshot("phone-signal")
    firefox.click("button", "Yes")
    firefox.wait_in_view("p", ": Yes")
    firefox.wait(HEADING, "Succeeded")
