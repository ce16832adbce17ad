"""Takes the tutorial's pictures of the console, from a server on which the tutorial has run."""

from collections.abc import Iterator
from pathlib import Path

from playwright.sync_api import Page, expect, sync_playwright
from tests.console.conftest import FLAGS, PROJECT
from tests.pages.browser import find

TIMEOUT = 60_000


def views(page: Page) -> Iterator[str]:
    """Yields the name of each view once it shows what the tutorial says."""
    rows = page.get_by_role("treeitem")
    page.goto(f"{PROJECT}/runs/first")
    rows.filter(has_text="publish").click()
    page.get_by_role("tab", name="Report").click()
    expect(page.frame_locator("iframe").get_by_role("row")).to_have_count(3, timeout=TIMEOUT)
    yield "report"

    page.goto(f"{PROJECT}/runs/second?tab=logs")
    expect(rows.filter(has_text="cached")).to_have_count(3, timeout=TIMEOUT)
    expect(page.get_by_role("log")).to_contain_text("best of 4 trials", timeout=TIMEOUT)
    rows.filter(has_text="gamma=0.1, cached").click()
    page.get_by_role("tab", name="Overview").click()
    expect(page.get_by_role("link", name="first", exact=True)).to_be_visible(timeout=TIMEOUT)
    yield "cache"

    page.goto(f"{PROJECT}/apps/wine")
    expect(page.get_by_role("log")).to_contain_text("/predict", timeout=TIMEOUT)
    yield "app"


def take_pictures(url: str, folder: Path) -> list[str]:
    names = []
    with sync_playwright() as playwright:
        browser = playwright.chromium.launch(executable_path=find(), args=FLAGS)
        page = browser.new_page(base_url=url, viewport={"width": 1600, "height": 600}, timezone_id="UTC")
        for view in views(page):
            names.append(f"tutorial-{view}.png")
            page.screenshot(path=folder / names[-1], animations="disabled")
    return names
