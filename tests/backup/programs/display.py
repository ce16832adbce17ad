"""An app whose parameter is a stored file."""

import http.server
from pathlib import Path

from flyte.app import AppEnvironment, ArtifactValue, Parameter
from flyte.io import File

env = AppEnvironment(
    name="display", requires_auth=False, parameters=[Parameter(name="page", value=ArtifactValue(name="page"))]
)


@env.server
def serve(page: File):
    class Handler(http.server.BaseHTTPRequestHandler):
        def do_GET(self):
            self.send_response(200)
            self.end_headers()
            self.wfile.write(Path(page.path).read_bytes())

    http.server.HTTPServer(("127.0.0.1", 8080), Handler).serve_forever()
