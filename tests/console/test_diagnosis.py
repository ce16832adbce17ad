"""Finding out what a run did: labels, grouped failures, usage, comparisons, cache misses, reports and the overview."""

import re

import pytest
from playwright.sync_api import expect

from .conftest import LAB, button, heading_says, region, row, tab, table_row, watched_page
from .test_accessibility import audit

pytestmark = [pytest.mark.browser, pytest.mark.slow]


def test_a_fan_out_is_labelled_and_searched_by_the_inputs_that_differ(page):
    page.goto(f"{LAB}/runs/sweep-deep")
    expect(row(page, "city=Lima").locator(".label")).to_have_text("load#2 city=Lima")
    calls = [f"fit#{number} model.depth={depth}" for number, depth in enumerate((3, 13, 30, 31, 42, 0), 1)]
    expect(row(page, "model.depth=").locator(".label")).to_have_text(calls)
    page.get_by_label("Find actions").fill("depth=3")
    expect(row(page, "model.depth=").locator(".label")).to_have_text(["fit#1 model.depth=3"])
    page.reload()  # The only row that is shown still has its label.
    expect(row(page, "model.depth=")).to_have_count(1)
    page.get_by_label("Find actions").fill("osl")
    expect(page.get_by_role("treeitem")).to_contain_text(["sweep", "city=Oslo"])
    tab(page, "Graph")
    expect(page.locator(".step")).to_contain_text(["sweep", "city=Oslo"])


def test_failures_are_grouped_by_error(page):
    page.goto(f"{LAB}/runs/sweep-deep")
    tab(page, "Failures")
    groups = page.get_by_role("tabpanel", name="Failures").locator(".notice")
    expect(groups).to_have_text([re.compile("ValueError: depth .*fitShow 3 actions"), re.compile("Zero.*1 action")])
    button(page, "Show 3 actions").click()
    expect(row(page, "model.depth=")).to_have_count(3)
    expect(region(page, "ValueError")).to_contain_text("in fit")
    button(page, "Show all").click()
    expect(row(page, "model.depth=")).to_have_count(6)


def test_a_search_that_is_still_pending_does_not_undo_a_change_of_view(page):
    page.clock.install()
    page.goto(f"{LAB}/runs/sweep-deep")
    failures = page.get_by_role("tab", name="Failures")
    expect(region(page, "First failure")).to_contain_text("lab.py, line")  # It moves the tabs when it appears.
    page.clock.pause_at(page.evaluate("Date.now()") / 1000 + 60)
    page.get_by_label("Find actions").fill("fit")
    failures.click()
    page.clock.run_for(1000)
    page.clock.resume()
    expect(page).to_have_url(re.compile("q=fit"))
    expect(failures).to_have_attribute("aria-selected", "true")


def test_usage_is_charted_while_an_attempt_runs_and_kept_afterwards(page, shop, tmp_path):
    page.goto(shop.lab("crunch", "crunch", "--gate", str(tmp_path / "gate")))
    tab(page, "Usage")
    cpus, memory = (page.get_by_role("group", name=name) for name in ("CPUs", "Memory"))
    expect(memory).to_contain_text(re.compile(r"peak [23]\d\d(\.\d)? MiB of 512 MiB requested"))
    expect(cpus).to_contain_text(re.compile(r"peak (0\.\d+|1(\.\d+)?) of 1 requested"))
    expect(cpus.locator(".recharts-area-curve")).to_have_attribute("d", re.compile("L.*L"))
    heading_says(page, "Running")
    (tmp_path / "gate").touch()
    heading_says(page, "Succeeded")
    page.reload()
    expect(memory).to_contain_text("of 512 MiB requested")
    audit(page, "usage")


def test_an_action_in_a_reusable_worker_shows_the_workers_usage(page, shop, tmp_path):
    page.goto(shop.lab("linger", "linger", "--gate", str(tmp_path / "gate")) + "?tab=usage")
    expect(region(page, "Usage over time")).to_contain_text(re.compile(r"peak [\d.]+ MiB.*whole reusable worker"))
    (tmp_path / "gate").touch()


def test_compare_a_run_with_the_last_success_and_with_any_other(page):
    page.goto(f"{LAB}/runs/sweep-deep")
    button(page, "Compare").click()
    expect(page.get_by_label("With run")).to_have_value("sweep-shallow")
    expect(table_row(page, "year").get_by_role("cell")).to_have_text(["year changed", "2024", "2025"])
    expect(table_row(page, "o0").get_by_role("cell")).to_have_text(["o0 changed", "0.75", "No value"])
    expect(table_row(page, "lab.fit")).to_contain_text(re.compile("2 calls.*6 calls, 4 failed"))
    for fact in ("Image", "Code version"):
        expect(table_row(page, fact)).not_to_contain_text("changed")
    page.get_by_label("With run").fill("typo")
    button(page, "Compare").click()
    expect(page.get_by_role("alert")).to_contain_text("'typo' not found")
    page.get_by_label("With run").fill("chart")
    button(page, "Compare").click()
    expect(table_row(page, "lab.fit")).to_contain_text("Not called")


def test_a_cache_miss_says_what_changed(page, shop):
    miss = region(page, "Why the cache missed")
    page.goto(f"{LAB}/runs/sweep-shallow")
    row(page, "city=Oslo").click()
    expect(miss).to_contain_text("No earlier run")
    page.goto(f"{LAB}/runs/sweep-deep")
    row(page, "city=Oslo").click()  # The newest earlier call is for Lima, and the note is ignored.
    expect(miss.get_by_role("cell")).to_have_text(["input year changed", "2024", "2025"])
    page.goto(shop.lab("edited", "load", "--city", "Oslo", "--year", "2024", EDITION="2"))
    expect(miss.get_by_role("cell")).to_have_text(["cache version changed", "1", "2"])
    miss.get_by_role("link").click()
    heading_says(page, "sweep-shallow")


def test_the_overview_leads_to_failures_and_measures_usage(page):
    page.goto("/")
    page.get_by_role("link", name="Overview").click()
    failures = region(page, "Failed, and not recovered")
    expect(failures).to_contain_text("ValueError")
    expect(region(page, "Load now")).to_contain_text(re.compile("of 5 reserved.*Disk.*used"))
    page.get_by_label("Project", exact=True).select_option("default")
    page.get_by_label("Domain").select_option("production")
    page.get_by_label("Period").select_option("1")
    expect(failures.locator("tbody tr")).to_have_count(1)
    button(page, "Measure storage and CPU time").click()
    expect(region(page, "Usage by project").get_by_role("cell").last).to_have_text(re.compile(r"[\d.]+ [KM]iB"))
    failures.get_by_role("link", name="sweep-deep").click()
    tab(page, "Failures")
    expect(button(page, "Show 3 actions")).to_be_visible()


def test_a_report_names_blocked_hosts_and_loads_the_allowed_one_in_its_sandbox(chromium, shop):
    requested = []

    def serve(route):
        requested.append(route.request.url)
        route.fulfill(content_type="text/javascript", body="document.body.append(`plotted from ${origin}`)")

    with watched_page(chromium, shop.url, "https://cdn.example/") as page:
        page.route("https://*.example/**", serve)
        page.goto(f"{LAB}/runs/chart?tab=report")
        notices = page.locator(".notice")
        expect(notices).to_contain_text(["needs content from cdn.example.", "from other.example was blocked"])
        expect(notices.locator("pre")).to_have_text(
            re.compile(r"wingbeat stop .* && .* up .* --report-hosts cdn.example --report-hosts other.example$")
        )
        with page.expect_response(re.compile("external=1")) as unasked:
            page.frame_locator("iframe").locator("body").evaluate("() => { location.search += '&external=1' }")
        assert "cdn.example" not in unasked.value.headers["content-security-policy"]
        assert requested == []
        button(page, "Load external content").click()
        expect(page.frame_locator("iframe").locator("body")).to_contain_text("plotted from null")
        expect(notices).to_have_count(1)
        assert set(requested) == {"https://cdn.example/plot.js"}


def test_logs_have_colours(page):
    page.goto(f"{LAB}/runs/chart?tab=logs")
    log = page.get_by_role("log")
    expect(log).to_contain_text("failed <b>plain</b> yellow")
    expect(log.get_by_text("failed", exact=True)).to_have_css("font-weight", "700")
    words = ("failed", "<b>plain</b>", "yellow")
    assert len({log.get_by_text(each, exact=True).evaluate("e => getComputedStyle(e).color") for each in words}) == 3


def test_a_truncated_label_leaves_room_for_the_cached_mark(page, shop):
    shop.finish_in_lab("sweep-again", "sweep", "--depths", "[2]", "--year", "2025")
    page.set_viewport_size({"width": 360, "height": 900})
    page.goto(f"{LAB}/runs/sweep-again")
    note = row(page, "city=Lima").get_by_title("city=Lima, cached")
    note.scroll_into_view_if_needed()
    assert note.get_by_text("city=Lima").evaluate("label => label.scrollWidth > label.clientWidth")
    expect(note.get_by_text("cached")).to_be_in_viewport(ratio=0.99)


def test_the_inputs_are_cut_before_the_name_of_their_task(page):
    page.set_viewport_size({"width": 360, "height": 900})
    page.goto(f"{LAB}/runs/sweep-deep")
    call = row(page, "model.depth=42")
    call.scroll_into_view_if_needed()
    is_cut = "text => text.scrollWidth > text.clientWidth"
    assert call.get_by_text("model.depth=42").evaluate(is_cut)
    assert not call.get_by_text("fit", exact=True).evaluate(is_cut)
