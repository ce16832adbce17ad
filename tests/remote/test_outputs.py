"""The outputs of a run that has not succeeded are an error, if the server is Wingbeat."""

import sys
import threading
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path

import pytest
from flyteidl2.common.phase_pb2 import ACTION_PHASE_FAILED
from flyteidl2.workflow.run_service_pb2 import GetActionDetailsResponse
from tests.remote.test_plugin import run

from wingbeat.plugins.pod.replay import HOOKS
from wingbeat.sdk.bundle import library
from wingbeat.sdk.remote.routes import SERVER_HEADER

PROGRAMS = Path(__file__).with_name("programs")
ASK = """
import asyncio, pathlib, sys, zlib, flyte
{before}
flyte.init(endpoint="127.0.0.1:{port}", insecure=True, project="p", domain="d")
{after}
details = flyte.remote.ActionDetails.get(run_name="r", name="a0")
try:
    print(asyncio.run(details.outputs()))
except flyte.errors.BaseRuntimeError as error:
    print(error.code, error)
"""
CLIENT = {"before": "", "after": 'assert "flyte.remote._action" not in sys.modules, "the plugin slows the start"'}
POD = {
    "before": """
sys.modules["wingbeat"] = None
import flyte.types
flyte.types.entry_points = lambda **_: []
exec(zlib.decompress(pathlib.Path("hooks").read_bytes()), {})
sys.modules["_wingbeat.sdk.replay.hooks"].install()
""",
    "after": "",
}


@pytest.mark.client
def test_each_way_to_the_outputs_raises_unless_the_run_has_succeeded(served, tmp_path):
    server, config = served
    command = sys.executable, PROGRAMS / "endings.py", config
    failed = server.run(*command, cwd=tmp_path, TMPDIR=str(tmp_path), timeout=280).out.split()[-1]
    shown = server.flyte("get", "io", failed, config=config).flat
    assert "'x': 0" in shown and "o0=None" not in shown
    refused = server.flyte("get", "io", failed, "--outputs-only", config=config, check=False)
    assert refused.code != 0 and "Task divide" in refused.flat


@pytest.mark.client
@pytest.mark.parametrize(
    ("shape", "results"),
    [("syncify", ["RuntimeUserError", "3"]), ("unknown", ["SdkIncompatible", "SdkIncompatible"])],
    ids=["syncify", "unknown"],
)
def test_no_shape_of_the_sdks_methods_makes_the_outputs_of_a_failed_run_none(served, shape, results):
    server, config = served
    done = server.run(sys.executable, "shapes.py", config, shape, cwd=PROGRAMS)
    assert [line.split()[1] for line in done.out.splitlines() if line.startswith("result:")] == results, done.text
    assert ("does not fit" in done.flat) == (shape == "unknown"), done.text


@pytest.mark.usefixtures("starts_processes")
@pytest.mark.parametrize(
    ("headers", "printed"),
    [({}, "ActionOutputs()"), ({SERVER_HEADER: "1"}, "Oops Run r has no outputs, because it failed. its own error")],
    ids=["another server", "Wingbeat without its console"],
)
@pytest.mark.parametrize("setup", [CLIENT, POD], ids=["client", "pod"])
def test_only_a_wingbeat_server_makes_it_raise(setup, headers, printed, tmp_path):
    (tmp_path / "hooks").write_bytes(library(HOOKS))
    failed = GetActionDetailsResponse()
    failed.details.id.run.name, failed.details.status.phase = "r", ACTION_PHASE_FAILED
    failed.details.error_info.code, failed.details.error_info.message = "Oops", "its own error"
    pages = []

    class Handler(BaseHTTPRequestHandler):
        def do_POST(self):
            self.rfile.read(int(self.headers.get("Content-Length", 0)))
            body = failed.SerializeToString() if self.path.endswith("/GetActionDetails") else b""
            self.send_response(200)
            for name, value in {"Content-Type": "application/proto", "Content-Length": len(body), **headers}.items():
                self.send_header(name, value)
            self.end_headers()
            self.wfile.write(body)

        def do_GET(self):
            if "/flyteidl2." in self.path:
                self.path = self.path.partition("?")[0]
                self.do_POST()
            else:
                pages.append(self.path)
                self.send_error(503)

    with HTTPServer(("127.0.0.1", 0), Handler) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        try:
            words, _ = run(ASK.format(port=server.server_port, **setup), tmp_path)
        finally:
            server.shutdown()
    assert " ".join(words) == printed
    assert len(pages) == len(headers)
