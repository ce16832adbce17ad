"""Every view in both themes, with axe. Set CONSOLE_SCREENSHOTS to a folder to keep pictures of them."""

import os
from pathlib import Path

import pytest
from playwright.sync_api import expect
from tests.support.waiting import until

from .conftest import LAB, PROJECT

pytestmark = [pytest.mark.browser, pytest.mark.slow]
AXE = Path(__file__).parents[2] / "console/node_modules/axe-core/axe.min.js"
VIEWS = {  # The path, what to click, and a text that shows that the view has loaded.
    "runs": ("runs", "", "ValueError: depth must be positive"),
    "run": ("runs/weekly-forecast", "2 attempts", "attempt 2 of 2 queued"),
    "graph": ("runs/weekly-forecast?view=graph&tab=data", "evaluate", "Lima"),
    "failure": ("runs/bad-depth", "Jump to first failure", "in train"),
    "log": ("runs/bad-depth?tab=logs", "train", "in train"),
    "report": ("runs/weekly-forecast?tab=report", "evaluate", "Open in a new tab"),
    "condition": ("runs/release-candidate", "approve", "Ship it?"),
    "tasks": ("tasks", "", "Takes inputs of many types"),
    "task": ("tasks/shop.retrain", "", "Duration history"),
    "launch": ("tasks/shop.configure", "Launch", "Edit as JSON"),
    "triggers": ("triggers", "", "0 6 29 2 *"),
    "apps": ("apps", "", "web-default-development"),
    "app": ("apps/web", "", "Serving HTTP"),
    "artifacts": ("artifacts", "", "region"),
    "artifact": ("artifacts/orders", "View", "Oslo"),
    "secrets": ("secrets", "", "price-key"),
    "capacity": ("capacity", "", "waiting for a concurrency slot"),
    "overview": ("/v2/overview", "Measure storage and CPU time", "Stored, all domains"),
    "trigger": ("triggers/shop.audit/leap-day", "", "Overlap policy"),
    "failures": (f"{LAB}/runs/sweep-deep", "Failures", "Show 3 actions"),
    "cache-miss": (f"{LAB}/runs/sweep-deep", "city=Oslo", "Changed: input year."),
    "compare": (f"{LAB}/runs/sweep-deep/compare", "", "Mean duration by task"),
    "colours": (f"{LAB}/runs/chart?tab=logs", "", "code 47"),
    "blocked-report": (f"{LAB}/runs/chart?tab=report", "", "Load external content"),
}
OUT_OF_REACH = """() => [...document.querySelectorAll("main :is(a, button, select, input, [role=option])")]
  .filter((each) => each.checkVisibility() && !each.closest(".react-flow, [data-dense=true]"))
  .filter((each) => [...each.getClientRects()].some(({ left, right }) => left < 0 || right > innerWidth))
  .map((each) => each.outerHTML.slice(-120))"""


def audit(page, name):
    page.evaluate(AXE.read_text())
    for theme, options in {"light": {}, "dark": {"runOnly": ["color-contrast"]}}.items():
        page.emulate_media(color_scheme=theme)
        page.wait_for_selector(f"html[data-mantine-color-scheme={theme}], .login")
        if folder := os.environ.get("CONSOLE_SCREENSHOTS"):
            page.screenshot(path=f"{folder}/{name}-{theme}.png")
        options |= {"iframes": False, "preload": False, "resultTypes": ["violations"]}
        found = page.evaluate("async (options) => (await axe.run(options)).violations", options)
        serious = [each for each in found if each["impact"] in ("serious", "critical")]
        assert not serious, str([(theme, each["id"], each["nodes"][0]["html"]) for each in serious])


def fits_a_phone(page, name):
    """Nothing that can be pressed is beyond the edge, except in a graph or a preview of data, which pan."""
    before = page.viewport_size
    page.set_viewport_size({"width": 390, "height": 800})
    expect(page.locator("html")).to_have_js_property("scrollWidth", 390)
    until(lambda: not page.evaluate(OUT_OF_REACH), 10, lambda: f"room for {page.evaluate(OUT_OF_REACH)}")
    if folder := os.environ.get("CONSOLE_SCREENSHOTS"):
        for theme in ("light", "dark"):
            page.emulate_media(color_scheme=theme)
            page.wait_for_selector(f"html[data-mantine-color-scheme={theme}]")
            page.screenshot(path=f"{folder}/{name}-phone-{theme}.png", full_page=True, animations="disabled")
    page.set_viewport_size(before)


@pytest.mark.parametrize("name", VIEWS)
def test_view_is_accessible_and_fits_a_phone(page, name):
    path, click, text = VIEWS[name]
    page.goto(path if path.startswith("/") else f"{PROJECT}/{path}")
    if click:
        page.get_by_text(click, exact=True).click()
    expect(page.get_by_text(text).first).to_be_visible()
    expect(page.locator("[aria-busy]")).to_have_count(0)
    audit(page, name)
    fits_a_phone(page, name)
