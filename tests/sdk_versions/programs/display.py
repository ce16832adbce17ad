"""An app that shows its SDK version and its parameters: the outputs of the run that the variable RUN names."""

import json
import os
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path

import flyte
from flyte.app import AppEnvironment, Parameter, RunOutput
from trees import read_tree

RUN = os.environ.get("RUN", "unset")
env = AppEnvironment(
    name=f"display-{RUN}",
    requires_auth=False,
    env_vars={"RUN": RUN},
    parameters=[
        Parameter(name="note", value=RunOutput(type="file", run_name=RUN)),
        Parameter(name="tree", value=RunOutput(type="directory", run_name=RUN, getter=(1,)), download=False),
    ],
)


@env.server
def serve(note, tree):
    body = json.dumps(
        {"sdk": flyte.__version__, "note": Path(note.path).read_text(), "tree": read_tree(tree.download_sync())}
    ).encode()

    class Handler(BaseHTTPRequestHandler):
        def do_GET(self):
            self.send_response(200)
            self.send_header("Content-Length", str(len(body)))
            self.end_headers()
            self.wfile.write(body)

    HTTPServer(("127.0.0.1", 8080), Handler).serve_forever()
