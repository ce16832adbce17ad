"""Stands in for an OpenTelemetry collector, a chat model, and a Hugging Face Hub with one data set."""

import contextlib
import http.server
import io
import json
import threading
from urllib.parse import unquote, urlsplit

import pyarrow
import pyarrow.parquet
from opentelemetry.proto.collector.trace.v1.trace_service_pb2 import ExportTraceServiceRequest

COMMIT = "a" * 40
SHARD = "default/train/0000.parquet"


def shard():
    pyarrow.parquet.write_table(pyarrow.table({"song": ["tweet", "hoot"]}), file := io.BytesIO())
    return file.getvalue()


def completion(messages):
    """Calls the tool `count_eggs`, and then repeats its result."""
    if messages[-1]["role"] == "tool":
        choice = {"finish_reason": "stop", "message": {"content": f"{messages[-1]['content']} eggs"}}
    else:
        call = {"id": "call1", "type": "function", "function": {"name": "count_eggs", "arguments": '{"nests": 3}'}}
        choice = {"finish_reason": "tool_calls", "message": {"content": None, "tool_calls": [call]}}
    choice["message"]["role"] = "assistant"
    usage = {"prompt_tokens": 1, "completion_tokens": 1, "total_tokens": 2}
    about = {"id": f"chat{len(messages)}", "object": "chat.completion", "created": 1, "model": "mock"}
    return {**about, "usage": usage, "choices": [{"index": 0, **choice}]}


class Handler(http.server.BaseHTTPRequestHandler):
    def content(self, body):
        match [unquote(part) for part in urlsplit(self.path).path.strip("/").split("/")]:
            case ["v1", "traces"]:
                for resource in ExportTraceServiceRequest.FromString(body).resource_spans:
                    self.server.spans += [span for scope in resource.scope_spans for span in scope.spans]
                return b""
            case ["v1", "chat", "completions"]:
                return completion(json.loads(body)["messages"])
            case ["api", "datasets", "birds", "songs", "tree", _, *folder]:
                path = "/".join(SHARD.split("/")[: len("/".join(folder).split("/")) + bool(folder)])
                kind = "file" if path == SHARD else "directory"
                return [{"type": kind, "path": path, "size": len(shard()), "oid": COMMIT}]
            case ["api", "datasets", "birds", "songs", *_]:
                return {"id": "birds/songs", "sha": COMMIT}
            case ["datasets", "birds", "songs", "resolve", *_]:
                return shard()

    def do_POST(self):
        body = self.content(self.rfile.read(int(self.headers.get("content-length", 0))))
        if body is None:
            return self.send_error(404)
        self.send_response(200)
        if not isinstance(body, bytes):
            body = json.dumps(body).encode()
            self.send_header("content-type", "application/json")
        self.send_header("content-length", len(body))
        self.end_headers()
        return self.wfile.write(body)

    def do_GET(self):
        self.do_POST()


@contextlib.contextmanager
def serving(host="127.0.0.1"):
    with http.server.ThreadingHTTPServer((host, 0), Handler) as server:
        server.spans, server.url = [], f"http://{host}:{server.server_port}"
        threading.Thread(target=server.serve_forever, daemon=True).start()
        yield server
        server.shutdown()
