from pathlib import Path

import httpx
import pytest
from playwright.sync_api import expect

from .conftest import PROJECT, heading_says, region, watched_page
from .test_accessibility import audit

pytestmark = [pytest.mark.browser, pytest.mark.slow]


def test_an_app_that_has_crashed_twice_is_degraded(chromium, flows):
    flows.flyte("serve", "fragile.py", "env", cwd=Path(__file__).parents[1] / "conformance" / "programs")
    (app,) = httpx.post(f"{flows.url}/wingbeat/apps/list").json()
    with watched_page(chromium, flows.url) as page:
        page.goto(f"{PROJECT}/apps/fragile")
        heading_says(page, "Running")
        statistics = region(page, "Statistics")
        for crashes in (1, 2):
            httpx.get(f"{app['url']}/crash", timeout=60)
            expect(statistics).to_contain_text(f"Crashed × {crashes}")
            httpx.get(f"{app['url']}/", timeout=60).raise_for_status()
        expect(statistics).to_contain_text("503 × 2 (50.0%)")
        expect(statistics).to_contain_text("its process exited with code 3")
        heading_says(page, "Degraded")
        audit(page, "app-degraded")
        page.goto(f"{PROJECT}/apps")
        expect(page.get_by_role("cell", name="Degraded")).to_be_visible()
    flows.flyte("delete", "app", "fragile")
