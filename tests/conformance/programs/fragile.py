"""An app that crashes on request."""

import shlex

import flyte.app

SERVER = """
import http.server, os
class Handler(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        print("asked for", self.path, flush=True)
        if self.path == "/crash":
            os._exit(3)
        self.send_response(200)
        self.end_headers()
    def log_message(self, *_): pass
http.server.ThreadingHTTPServer(("127.0.0.1", 8080), Handler).serve_forever()
"""
env = flyte.app.AppEnvironment(
    name="fragile",
    command=f"python -c {shlex.quote(SERVER)}",
    requires_auth=False,
    scaling=flyte.app.Scaling(replicas=(1, 1)),
)
