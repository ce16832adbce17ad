"""What the assembly tests of `up`, `serve` and `controller` share."""

import contextlib
import json
import os
import shutil
import signal
import threading
import time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

from opentelemetry.proto.collector.trace.v1.trace_service_pb2 import ExportTraceServiceRequest
from tests.conformance.test_plugins import install

LEADER_LOOPS = {"TaskAction watch", "reconciler", "cache reservations", "garbage collector"}
CONTROL_LOOPS = {"schedules", "notifications", "artifacts", "retention", "data process", "staging sweep", "owner check"}


def until(check):
    deadline = time.monotonic() + 90
    while not (found := check()):
        assert time.monotonic() < deadline, "timed out"
        time.sleep(0.05)
    return found


def entries(log, event):
    lines = [json.loads(line) for line in log.read_text().split("\n")[:-1] if line.startswith("{")]
    return [line for line in lines if line["event"] == event]


def crash_every_loop(pid, log):
    """Checks that each was logged and restarted. Returns their names, and the tasks that have no supervisor."""
    assert entries(log, "background loop failed") == []
    os.kill(pid, signal.SIGUSR1)
    (crashed,) = until(lambda: entries(log, "crashing"))
    loops = sorted(crashed["loops"])
    until(lambda: sorted(line["loop"] for line in entries(log, "background loop restarted")) == loops)
    failures = entries(log, "background loop failed")
    assert sorted(line["loop"] for line in failures) == loops
    assert all(line["level"] == "error" and "Traceback" in line["exception"] for line in failures)
    return set(loops), set(crashed["unsupervised"])


@contextlib.contextmanager
def configured(folder):
    """Variables that give a server the example plugin, the crasher, and a settings file that names a live trace
    collector; and the spans that the collector receives."""
    spans = []

    class Collector(BaseHTTPRequestHandler):
        def do_POST(self):
            request = ExportTraceServiceRequest.FromString(self.rfile.read(int(self.headers["content-length"])))
            spans.extend(span for each in request.resource_spans for scope in each.scope_spans for span in scope.spans)
            self.send_response(200)
            self.end_headers()

    info = folder / "site" / "crasher-1.dist-info"
    info.mkdir(parents=True)
    (info / "METADATA").write_text("Name: crasher\nVersion: 1\n")
    (info / "entry_points.txt").write_text("[wingbeat.plugins]\ncrasher = crasher:make\n")
    shutil.copy(Path(__file__).with_name("crasher.py"), info.parent)
    with ThreadingHTTPServer(("127.0.0.1", 0), Collector) as collector:
        threading.Thread(target=collector.serve_forever, args=(0.05,), daemon=True).start()
        config = folder / "settings.yaml"
        config.write_text(f"traces: http://127.0.0.1:{collector.server_port}\ngc_ttl: 2h\nlog_format: json\n")
        variables = {
            "PYTHONPATH": install(info.parent),
            "WINGBEAT_CONFIG": str(config),
            "OTEL_BSP_SCHEDULE_DELAY": "50",
        }
        try:
            yield variables, spans
        finally:
            collector.shutdown()


def assert_traced(spans, attempts):
    """The run is one trace with a span per attempt, and reconciles below those."""
    until(lambda: sum(span.name != "reconcile" for span in spans) >= attempts)
    ids = [span.span_id for span in spans if span.name != "reconcile"]
    assert len(ids) == attempts
    # An attempt's span ends within its last reconcile, whose span may therefore come in the next batch.
    until(lambda: {span.parent_span_id for span in spans if span.name == "reconcile"} == set(ids))
    assert len({span.trace_id for span in spans}) == 1
