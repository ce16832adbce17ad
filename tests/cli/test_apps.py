"""`wingbeat apps` without a server of its own kind."""

from __future__ import annotations

import http.server
import json
import os
import threading
import time
from collections.abc import Callable

from wingbeat.server.local.folder import ServerInfo, process_start

from .conftest import Cli, Result


class OlderServer(http.server.BaseHTTPRequestHandler):
    """Lists apps with less about each than this version prints."""

    def do_POST(self) -> None:
        body = json.dumps([{"app": {"project": "default", "domain": "development", "name": "greeter"}}]).encode()
        self.send_response(200)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, *_: object) -> None:
        pass


def test_a_server_of_an_older_version_is_told_as_such(
    cli: Cli, golden: Callable[[str, Result, dict[str, object]], None]
) -> None:
    cli.folder.prepare()
    held = cli.folder.lock()
    assert held is not None
    with held, http.server.ThreadingHTTPServer(("127.0.0.1", 0), OlderServer) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        info = ServerInfo(
            pid=os.getpid(),
            started=process_start(os.getpid()),
            started_at=time.time(),
            endpoint=f"http://127.0.0.1:{server.server_port}",
            version="0.0.1",
            python="python",
        )
        cli.folder.announce(info)
        try:
            golden("older-server", cli("apps"), {"data": cli.data})
        finally:
            cli.folder.retract()
            server.shutdown()
