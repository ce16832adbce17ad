"""Serves a folder, and in it the parts of the Hugging Face Hub's API that `flyte prefetch hf-model` uses."""

import contextlib
import hashlib
import http.server
import json
import threading
from pathlib import Path
from urllib.parse import parse_qs, urlsplit

COMMIT = "a" * 40


class Handler(http.server.BaseHTTPRequestHandler):
    def content(self):
        folder = self.server.folder
        match urlsplit(self.path).path.strip("/").split("/"):
            case ["api", "models", _, _, "commits", _]:
                return [{"id": COMMIT, "authors": [], "date": "2026-01-01T00:00:00.000Z", "title": "", "message": ""}]
            case ["api", "models", _, name, "tree" | "paths-info", *_]:
                named = parse_qs(self.rfile.read(int(self.headers.get("content-length", 0))).decode()).get("paths")
                files = [file for file in (folder / name).iterdir() if not named or file.name in named]
                return [{"type": "file", "path": x.name, "size": x.stat().st_size, "oid": COMMIT} for x in files]
            case ["api", "models", owner, name, *_]:
                return {"id": f"{owner}/{name}", "sha": COMMIT}
            case [_, name, "resolve", _, file]:
                self.server.downloads += [file] * (self.command == "GET")
                return (folder / name / file).read_bytes()
            case [file]:
                return folder / file

    def stream(self, path):
        """Responds before reading the file: the SDK's download of code-server has a read timeout of 5 s."""
        with path.open("rb") as file:
            self.send_response(200)
            self.send_header("content-length", path.stat().st_size)
            self.end_headers()
            if self.command != "HEAD":
                self.connection.sendfile(file)

    def do_GET(self):
        if (body := self.content()) is None:
            return self.send_error(404)
        if isinstance(body, Path):
            return self.stream(body)
        body = body if isinstance(body, bytes) else json.dumps(body).encode()
        self.send_response(200)
        headers = {"content-length": len(body), "etag": hashlib.sha256(body).hexdigest(), "x-repo-commit": COMMIT}
        for name, value in headers.items():
            self.send_header(name, value)
        self.end_headers()
        return self.wfile.write(b"" if self.command == "HEAD" else body)

    def do_HEAD(self):
        self.do_GET()

    def do_POST(self):
        self.do_GET()


@contextlib.contextmanager
def serving(folder, host="127.0.0.1"):
    with http.server.ThreadingHTTPServer((host, 0), Handler) as server:
        server.folder, server.downloads, server.url = folder, [], f"http://{host}:{server.server_port}"
        threading.Thread(target=server.serve_forever, daemon=True).start()
        yield server
        server.shutdown()
