"""Whatever a server or its proxy responds with, a command ends with a message."""

from __future__ import annotations

import threading
from http.server import BaseHTTPRequestHandler, HTTPServer

import pytest
from click.testing import CliRunner

from wingbeat.cli.errors import CliError
from wingbeat.cli.root import cli
from wingbeat.cli.running import readiness, try_rpc

COMMANDS = ["apps", "backfill", "prune --dry-run", "triggers", "usage", "users list", "why run"]
COMMANDS += ["pause --list", "pause run", "resume --server"]
RESPONSES = {
    "text": (500, b"Internal Server Error", "HTTP 500 Internal Server Error"),
    "empty": (502, b"", "HTTP 502 Bad Gateway"),
    "proxy": (
        504,
        b"<html><title>Upstream &amp; co\ntimed out</title><body>...",
        "504 Gateway Timeout: Upstream & co timed",
    ),
    "binary": (500, b"\xff\xfe\x00\x1b[2J" * 1000, "HTTP 500"),
    "other JSON": (500, b'{"detail": "no"}', 'HTTP 500 Internal Server Error: {"detail": "no"}'),
    "Connect": (500, b'{"code": "internal", "message": "it broke"}', "it broke"),
    "command": (409, b'{"error": "it was refused"}', "it was refused"),
    "login page": (200, b"<!doctype html><title>Sign in</title>", "HTTP 200 OK: Sign in"),
}


class Handler(BaseHTTPRequestHandler):
    def do_GET(self):
        self.rfile.read(int(self.headers.get("content-length", 0)))
        status, body = self.server.response
        self.send_response(status)
        self.send_header("content-length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    do_POST = do_GET

    def log_message(self, *_):
        pass


@pytest.fixture(scope="module")
def server():
    with HTTPServer(("127.0.0.1", 0), Handler) as server:
        server.url = f"http://127.0.0.1:{server.server_port}"
        threading.Thread(target=server.serve_forever, daemon=True).start()
        yield server
        server.shutdown()


def assert_readable(message, expected):
    assert expected in message
    assert message.isprintable()
    assert len(message) < 500
    assert "<" not in message
    assert "DecodeError" not in message


@pytest.mark.parametrize("response", RESPONSES)
@pytest.mark.parametrize("command", COMMANDS)
def test_a_command_shows_what_the_server_said(server, command, response, tmp_path, monkeypatch):
    monkeypatch.setenv("HOME", str(tmp_path))
    monkeypatch.chdir(tmp_path)
    *server.response, expected = RESPONSES[response]
    error = CliRunner().invoke(cli, [*command.split(), "--endpoint", server.url]).exception
    assert isinstance(error, CliError), error
    assert_readable(error.message, expected)


@pytest.mark.parametrize("response", [name for name, (status, *_) in RESPONSES.items() if status != 200])
@pytest.mark.parametrize("probe", [readiness, try_rpc])
def test_the_probes_of_status_and_doctor_do_too(server, probe, response):
    *server.response, expected = RESPONSES[response]
    succeeded, message = probe(server.url)
    assert not succeeded
    assert_readable(message, expected)
