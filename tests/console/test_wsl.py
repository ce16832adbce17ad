"""Chromium opens the links that commands print in WSL. The server is made to see it as a browser on Windows."""

import re
from pathlib import Path

import pytest
from playwright.sync_api import expect
from tests.support.server import Server

from .conftest import watched_page

pytestmark = [pytest.mark.browser, pytest.mark.slow]

EXAMPLES = Path(__file__).parents[2] / "examples"
MIRRORED_NETWORKING = """
import os

if "_WINGBEAT_LOG" in os.environ:  # only in the server
    from wingbeat.server.web import gate

    real, switch = gate.peer_uid, os.path.expanduser("~/from-windows")
    gate.peer_uid = lambda *ends: None if os.path.exists(switch) else real(*ends)
"""


def test_the_printed_links_open_the_console(chromium, tmp_path):
    server = Server(tmp_path / "data", tmp_path / "home")
    server.env["WSL_DISTRO_NAME"] = "Ubuntu"
    (tmp_path / "sitecustomize.py").write_text(MIRRORED_NETWORKING)
    server.up(PYTHONPATH=str(tmp_path))
    try:
        ran = server.run("wingbeat", "run", "--data-dir", server.data, "hello.py", "main", cwd=EXAMPLES)
        links = [
            re.search(r"http\S+/runs/\S+", ran.text)[0],
            re.search(r"Web UI +(\S+)", server.wingbeat("status").text)[1],
        ]
        (server.home / "from-windows").touch()
        for link in links:
            with watched_page(chromium, server.url) as page:
                assert page.goto(link.partition("?")[0]).status == 403
                page.goto(link)
                expect(page.get_by_role("main")).to_contain_text("hello.main")
                assert "token" not in page.url
                assert page.reload().status == 200
    finally:
        server.stop()
