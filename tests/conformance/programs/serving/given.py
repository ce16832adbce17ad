"""An app with parameters: a text, a file and a folder that a run has made, an artifact, another app's address."""

from __future__ import annotations

import http.server
import json
import os
import pathlib
import tempfile
import urllib.request

import flyte
import flyte.io
from flyte import artifacts
from flyte.app import AppEndpoint, AppEnvironment, ArtifactValue, Parameter, RunOutput

RUN = os.environ.get("MODEL_RUN", "none")
"""Known where it is deployed; the app gets what came of it."""

tasks = flyte.TaskEnvironment(name="models")


@tasks.task(produces_artifacts=True)
async def train() -> tuple[flyte.io.File, flyte.io.Dir]:
    folder = pathlib.Path(tempfile.mkdtemp())
    (folder / "weights").mkdir()
    (folder / "weights" / "one.txt").write_text("0.5")
    (folder / "model.txt").write_text("a small model")
    model = artifacts.new(await flyte.io.File.from_local(folder / "model.txt"), artifacts.Metadata(name="small-model"))
    return model, await flyte.io.Dir.from_local(folder / "weights")


given = AppEnvironment(
    name="given",
    requires_auth=False,
    parameters=[
        Parameter(name="greeting", value="hi", env_var="GREETING"),
        Parameter(name="model", value=RunOutput(type="file", run_name=RUN)),
        Parameter(name="weights", value=RunOutput(type="directory", run_name=RUN, getter=(1,))),
        Parameter(name="newest", value=ArtifactValue(name="small-model")),
        Parameter(name="neighbour", value=AppEndpoint(app_name="plain")),
    ],
)


@given.server
def serve(greeting: str, model: flyte.io.File, weights: flyte.io.Dir, newest: flyte.io.File, neighbour: str):
    with urllib.request.urlopen(neighbour, timeout=30) as answer:
        seen = {
            "greeting": [greeting, os.environ["GREETING"]],
            "model": pathlib.Path(model.path).read_text(),
            "weights": [pathlib.Path(weights.path, "one.txt").read_text()],
            "newest": pathlib.Path(newest.path).read_text(),
            "neighbour": answer.read().decode(),
        }

    class Handler(http.server.BaseHTTPRequestHandler):
        def do_GET(self):
            self.send_response(200)
            self.end_headers()
            self.wfile.write(json.dumps(seen).encode())

    http.server.HTTPServer(("", 8080), Handler).serve_forever()
