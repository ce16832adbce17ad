"""The command with which the console's notice of a blocked report restarts the server."""

import html
import re

import httpx
import pytest
from tests.support.server import Server

pytestmark = pytest.mark.client


def page_fact(server: Server, name: str) -> str:
    page = httpx.get(f"http://127.0.0.1:{server.port}/v2", follow_redirects=True).text
    return html.unescape(re.search(rf'<meta name="{name}" content="([^"]*)"', page)[1])


def test_the_command_allows_the_host_on_the_same_port_from_any_shell(tmp_path, starts_processes):
    server = Server(tmp_path / "my data", tmp_path / "home")
    try:
        server.up()
        server.run("sh", "-c", f"{page_fact(server, 'restart_command')} --report-hosts cdn.example", cwd=tmp_path)
        assert page_fact(server, "report_hosts") == "cdn.example"
    finally:
        server.stop()
