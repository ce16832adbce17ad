"""The commands on empty pages, pasted into a shell that has no configuration."""

from pathlib import Path

import pytest
from playwright.sync_api import expect
from tests.support.server import Server

from .conftest import LAB, watched_page

pytestmark = [pytest.mark.browser, pytest.mark.slow]

PROGRAMS = Path(__file__).parents[1] / "cli" / "programs"
PAGES = {
    # What the user writes for the placeholders, and what the page then lists.
    "runs": ({}, "hello.main"),
    "secrets": ({"NAME": "token --value hidden"}, "token"),
    "artifacts": ({"NAME": "model", "FILE": "advised.py"}, "model"),
    "apps": ({"FILE.py ENV": "advised.py web"}, "web"),
    "triggers": ({"FILE.py ENV": "advised.py env"}, "yearly"),
}


def test_each_command_fills_the_page_that_shows_it(chromium, tmp_path, unused_tcp_port):
    server = Server(tmp_path / "my data", tmp_path / "home", "--apps-port", str(unused_tcp_port))
    server.up()
    try:
        with watched_page(chromium, server.url) as page:
            for name, (values, listed) in PAGES.items():
                page.goto(f"{LAB}/{name}")
                command = page.locator(".card", has_text="Copy command").locator("pre").inner_text()
                for placeholder, value in values.items():
                    command = command.replace(placeholder, value)
                server.run("sh", "-c", command, cwd=PROGRAMS)
                page.reload()
                expect(page.get_by_role("row").filter(has_text=listed).first).to_be_visible()
    finally:
        server.stop()
