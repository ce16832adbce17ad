"""What needs a person, and how they continue."""

import re

import httpx
import pytest
from playwright.sync_api import expect
from tests.support.waiting import until

from .billing import billing_server
from .conftest import PHONE, PROJECT, button, confirm, heading_says, region, row, tab, table_row, watched_page
from .test_accessibility import audit, fits_a_phone

pytestmark = [pytest.mark.browser, pytest.mark.slow]
RUNS = f"{PROJECT}/runs"


@pytest.fixture(scope="module")
def billing(tmp_path_factory):
    with billing_server(tmp_path_factory.mktemp("billing")) as server:
        yield server


@pytest.fixture
def page(chromium, billing):
    with watched_page(chromium, billing.url) as page:
        yield page


def check(page, name):
    expect(page.locator("[aria-busy]")).to_have_count(0)
    audit(page, name)
    fits_a_phone(page, name)


def test_a_failed_run_opens_on_the_task_that_failed_first(page):
    page.goto(f"{RUNS}/april")
    failure = region(page, "First failure")
    expect(failure).to_contain_text("price#4 failed first: ZeroDivisionError")
    expect(failure).to_contain_text("seats = 0")
    expect(failure).to_contain_text("rates.py, line 8: return discount * BASE / seats")
    expect(region(page, "Action").get_by_role("heading", level=2)).to_have_text("price")
    expect(row(page, "price#4")).to_have_attribute("aria-selected", "true")
    check(page, "first-failure")
    page.set_viewport_size(PHONE)
    page.reload()
    expect(failure).to_be_in_viewport(ratio=0.99)
    button(page, "rates.py, line 8").click()
    expect(page.locator("[data-failed]")).to_be_in_viewport()


def test_a_parent_s_own_error_follows_the_failure_that_it_caught(page, billing):
    billing.submit("caught", "audit")
    billing.finish("caught")
    page.goto(f"{RUNS}/caught")
    expect(region(page, "First failure")).to_contain_text("settle failed first: ConnectionError")
    later = region(page, "Later failure")
    expect(later).to_contain_text("audit failed after that, with an error of its own: LookupError: nothing to audit")
    check(page, "later-failure")
    button(later, re.compile(r"billing.py, line \d+")).click()
    expect(page.locator("[data-failed]")).to_contain_text("raise LookupError")


def test_a_trace_has_its_line_only_if_its_caller_passed_the_error_on(page, billing):
    for name, task in (("passed", "convert"), ("replaced", "convert_or_give_up")):
        billing.submit(name, task)
        billing.finish(name)
    page.goto(f"{RUNS}/passed")
    expect(region(page, "First failure")).to_contain_text(re.compile(r"rate failed first.*line \d+: return {\"EUR\""))
    page.goto(f"{RUNS}/replaced?view=code")
    expect(region(page, "Later failure")).to_contain_text('raise ValueError("giving up")')
    expect(region(page, "Source")).to_be_visible()
    expect(region(page, "First failure")).not_to_contain_text("line")


def test_the_code_has_the_failing_line_and_only_masked_source(page):
    page.goto(f"{RUNS}/april?view=code")
    expect(page.locator("[data-failed]")).to_have_text(re.compile(r"^8\s+return discount \* BASE / seats"))
    check(page, "code")
    files = page.get_by_label("File")
    expect(files.locator("option")).to_have_text(["billing.py", "imaged.py", "rates.py"])
    files.select_option("billing.py")
    expect(region(page, "Source")).to_contain_text('FALLBACK_TOKEN = "***"  # <img src=x onerror=alert(1)>')
    expect(page.locator("[data-failed]")).to_have_count(0)


def test_a_recovery_shows_its_edit_and_links_both_ways(page):
    page.goto(f"{RUNS}/march")
    page.get_by_role("link", name="march-fixed").click()
    heading_says(page, "Succeeded")
    tab(page, "Code")
    expect(page.locator("del")).to_have_text(["    return discount * BASE / seats"])
    expect(page.locator("ins")).to_have_text(["    return discount * BASE / max(seats, 1)"])
    expect(
        page.get_by_text("1 source file changed since run march. Changed, and not shown: notes.yaml.")
    ).to_be_visible()
    expect(region(page, "Source")).not_to_contain_text("What a seat costs")
    expect(region(page, "Recovery")).to_contain_text(re.compile("Reused from march: .*Ran price"))
    check(page, "code-difference")
    page.get_by_label("Whole file").click()
    expect(region(page, "Source")).to_contain_text("What a seat costs")
    page.get_by_role("link", name="march", exact=True).click()
    heading_says(page, "Failed")


def test_compare_marks_reused_actions(page, billing):
    billing.recover("march-fixed", "again")
    page.goto(f"{RUNS}/again/compare?base=march")
    expect(table_row(page, "billing.price").get_by_role("cell").last).to_have_text("Did not run · 6 calls, 6 reused")
    check(page, "compare-reused")


def test_one_log_for_all_tasks(page):
    page.goto(f"{RUNS}/april?view=log")
    log = page.get_by_role("log")
    expect(log).to_contain_text(re.compile(r"customers\s*connected with \*\*\* <b>as text</b>.*pricing"))
    check(page, "run-log")
    page.get_by_label("Search the run's log").fill("PRICING")
    expect(log.locator("[data-index]")).to_have_count(6)
    log.locator("[data-index]").filter(has_text="pricing 45 seats").get_by_role("button", name="price#5").click()
    tab(page, "Inputs & outputs")
    expect(region(page, "Inputs")).to_contain_text("45")
    page.get_by_label("Task", exact=True).select_option("customers")
    expect(log).to_have_text("No lines match.")


def test_the_log_follows_a_live_run(page, billing, tmp_path):
    billing.submit("live", "watch", "--gate", str(tmp_path / "gate"))
    page.goto(f"{RUNS}/live?view=log")
    expect(page.get_by_role("log")).to_contain_text("the first line")
    (tmp_path / "gate").touch()
    heading_says(page, "Succeeded")
    expect(page.get_by_role("log")).to_contain_text("pricing 9 seats")
    expect(page.get_by_text(re.compile(r"^\d+ lines$"))).to_be_visible()
    assert page.get_by_role("log").inner_text().count("the first line") == 1


def test_a_suspended_task_is_not_running_and_its_wait_has_one_name(page):
    page.goto(f"{RUNS}/refund-acme")
    expect(row(page, "refund").get_by_label("Suspended")).to_be_visible()
    expect(row(page, "refund").locator("[data-span=suspended]")).to_have_css("right", "0px")
    expect(region(page, "Action")).to_contain_text("Suspended")
    expect(row(page, "approve").get_by_label("Waiting for a signal")).to_be_visible()
    heading_says(page, "Waiting for a signal")
    expect(page.locator("main")).not_to_contain_text(re.compile("Paused|Needs a signal|1 running"))
    check(page, "suspended")
    button(page, "Jump to signal").click()
    expect(region(page, "Events").get_by_role("listitem")).to_have_text([re.compile("waiting for a signal$")])
    page.goto(f"{PROJECT}/capacity")
    expect(region(page, "Suspended")).to_contain_text("refund-acme")
    expect(region(page, "Running")).not_to_contain_text("refund-acme")
    expect(page.locator("main")).not_to_contain_text("Paused")
    check(page, "capacity-suspended")


def test_the_overview_is_an_inbox(page, billing):
    page.goto("/v2/overview")
    signals, failures = region(page, "Waiting for a signal"), region(page, "Failed, and not recovered")
    expect(signals).to_contain_text(re.compile("Refund 120 euros?.*refund-acme"))
    expect(failures.get_by_role("link", name="april")).to_be_visible()
    expect(failures.get_by_role("link", name="march")).to_have_count(0)
    expect(region(page, "Degraded apps")).to_contain_text(re.compile("fragile.*Degraded.*restart"))
    expect(button(region(page, "Degraded apps"), "Restart")).to_be_visible()
    check(page, "inbox")
    button(signals.locator(".card").filter(has_text="45 euros"), "Yes").click()
    button(signals, "Clear answered").click()
    expect(signals).not_to_contain_text("refund-birch")
    assert billing.finish("refund-birch")["phase"] == "SUCCEEDED"
    button(page, "Backfill daily").click()
    expect(page.get_by_text("Select missed and failed")).to_be_visible()
    page.go_back()
    button(page, "Recover april").click()
    expect(region(page.get_by_role("dialog"), "Plan")).to_contain_text("price")


def test_tasks_count_their_calls_as_children(page):
    page.goto(f"{PROJECT}/tasks")
    price = table_row(page, "billing.price")
    expect(price).to_contain_text(re.compile(r"\d+% of \d\d[\d.]+ m?s"))
    check(page, "tasks-children")
    price.get_by_role("link", name="billing.price").click()
    april = table_row(region(page, "Calls from other tasks"), "april")
    expect(april.get_by_role("cell")).to_contain_text(["april", "6", "1"])
    check(page, "task-calls")


def test_runs_by_origin_and_with_failed_children(page):
    page.goto(RUNS)
    rows = page.locator("tbody tr")
    expect(table_row(page, "build-image")).to_contain_text("ledger:")
    expect(table_row(page, "quote")).to_contain_text(re.compile(r"Succeeded.*with \d failed action"))
    check(page, "runs-history")
    page.get_by_label("Trigger").select_option("billing.settle/daily")
    expect(rows).to_contain_text(["trigger daily"] * 3)
    expect(rows).to_have_count(3)
    page.get_by_label("Trigger").select_option("")
    page.get_by_label("Hide").select_option("builds,scheduled")
    expect(table_row(page, "quote")).to_be_visible()
    expect(rows.filter(has_text=re.compile("build-image|trigger daily"))).to_have_count(0)
    page.get_by_role("link", name="quote").click()
    expect(page.get_by_role("link", name=re.compile(r"\d failed action"))).to_be_visible()
    expect(button(page, "Recover")).to_be_visible()


def test_a_failed_build_is_not_offered_for_recovery(page, billing):
    billing.flyte("run", "imaged.py", "never", check=False)
    page.goto("/v2/overview")
    build = table_row(region(page, "Failed, and not recovered"), "ImageBuildFailed")
    expect(build.get_by_role("link")).to_have_count(1)
    expect(build).not_to_contain_text("Recover")
    build.get_by_role("link").click()
    expect(button(page, "Compare")).to_be_visible()
    expect(button(page, re.compile("Recover|Rerun"))).to_have_count(0)


def test_a_trigger_shows_its_last_results(page):
    page.goto(f"{PROJECT}/triggers")
    daily = table_row(page, "daily")
    expect(daily.get_by_label("Succeeded")).to_have_count(2)
    expect(daily.get_by_label("Failed")).to_have_count(1)
    check(page, "triggers-results")
    page.goto(f"{PROJECT}/triggers/billing.settle/daily?until=2020-01-31")
    expect(page.locator(".time-grid [data-result=failed]")).to_be_visible()
    check(page, "schedule-history")


def test_an_app_has_charts_and_can_be_restarted(page, billing):
    def serving():
        lines = httpx.get(f"{billing.url}/wingbeat/v1/default/development/app-log?name=fragile").json()
        return [line["replica"] for line in lines if line["text"] == "asked for /"][-1]

    page.goto(f"{PROJECT}/apps/fragile")
    expect(region(page, "Errors")).to_contain_text("1 of 4 responses")
    expect(region(page, "Latency").locator(".recharts-line-dot").first).to_be_visible()
    check(page, "app-charts")
    before = serving()
    confirm(page, "Restart")
    until(lambda: httpx.get(billing.app_url).is_success and serving() != before, 60, "a response of a new replica")
    expect(page.get_by_text("Restarting")).to_have_count(0)


def test_a_tab_from_before_an_upgrade_reloads_itself(page):
    """The first document gets a script that names the files of another version."""

    def as_before(route):
        body = re.sub(r"(TriggersPage)-[\w-]{8}\.", r"\1-00000000.", route.fetch().text())
        route.fulfill(body=body, content_type="text/javascript", headers={"cache-control": "no-store"})

    page.route("**/v2/static/index-*.js", as_before, times=1)
    page.goto(RUNS)
    with page.expect_request("**/TriggersPage-00000000.js"), page.expect_event("load"):
        page.get_by_role("link", name="Triggers").click()
    expect(table_row(page, "daily")).to_be_visible()
