"""An app to edit."""

import http.server

import flyte
import flyte.app

GREETING = "hello"
env = flyte.app.AppEnvironment("greeting", requires_auth=False, port=PORT)  # noqa: F821  The test fills it in.


class Handler(http.server.BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        print("answering", self.path, flush=True)
        self.send_response(200)
        self.send_header("content-length", str(len(GREETING)))
        self.end_headers()
        self.wfile.write(GREETING.encode())


@env.server
def serve() -> None:
    server = http.server.ThreadingHTTPServer(("127.0.0.1", env.get_port().port), Handler)
    server.serve_forever()
