"""Debian's registry on loopback, behind a proxy that refuses nested repositories as Docker Hub does."""

import contextlib
import http.client
import http.server
import json
import re
import socket
import subprocess
import threading

from tests.support.waiting import until

CACHE_TAG = re.compile("[0-9a-f]{64}")
_ROUTE = re.compile(r"/v2/(.+)/(blobs|manifests|tags)/([^?]*)")


class _Upstream(http.client.HTTPConnection):
    def __init__(self, path):
        super().__init__("registry")
        self.sock = socket.socket(socket.AF_UNIX)
        self.sock.connect(str(path))


class _Proxy(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        body = b"".join(self._chunks()) if "transfer-encoding" in self.headers else self._read()
        if self._refused():
            status, headers = 403, [("content-type", "application/json")]
            content = json.dumps({"errors": [{"code": "DENIED", "message": "access denied"}]}).encode()
        else:
            del self.headers["transfer-encoding"]
            with contextlib.closing(_Upstream(self.server.upstream)) as upstream:
                sent = {name: ", ".join(self.headers.get_all(name)) for name in self.headers}
                upstream.request(self.command, self.path, body, sent)
                response = upstream.getresponse()
                status, headers, content = response.status, response.getheaders(), response.read()
        self.send_response(status)
        for name, value in headers:
            if name.lower() != "transfer-encoding":
                self.send_header(name, value)
        self.end_headers()
        self.wfile.write(content)

    do_HEAD = do_POST = do_PUT = do_PATCH = do_DELETE = do_GET

    def _read(self):
        return self.rfile.read(int(self.headers.get("content-length", 0)))

    def _chunks(self):
        while size := int(self.rfile.readline(), 16):
            yield self.rfile.read(size)
            self.rfile.readline()
        self.rfile.readline()

    def _refused(self):
        if not (route := _ROUTE.match(self.path)):
            return False
        return route[1].count("/") > 1 or (route[1] in self.server.without_cache and CACHE_TAG.fullmatch(route[3]))

    def log_message(self, *_):
        pass


class StrictRegistry(http.server.ThreadingHTTPServer):
    def __init__(self, upstream):
        super().__init__(("127.0.0.1", 0), _Proxy)
        self.upstream, self.host = upstream, f"127.0.0.1:{self.server_port}"
        self.without_cache = set()
        """The repositories that refuse the tags of Buildah's cache."""

    def tags(self, repository):
        with contextlib.closing(_Upstream(self.upstream)) as upstream:
            upstream.request("GET", f"/v2/{repository}/tags/list")
            return json.load(upstream.getresponse())["tags"]


@contextlib.contextmanager
def strict_registry(folder):
    config = {
        "version": "0.1",
        "storage": {"filesystem": {"rootdirectory": str(folder / "files")}},
        "http": {"net": "unix", "addr": "socket"},
    }
    (folder / "config.yaml").write_text(json.dumps(config))
    with contextlib.ExitStack() as stack:
        log = stack.enter_context((folder / "log").open("wb"))
        command = ["docker-registry", "serve", "config.yaml"]
        process = stack.enter_context(subprocess.Popen(command, cwd=folder, stdout=log, stderr=log))
        stack.callback(process.kill)
        until((folder / "socket").exists, 60, "the registry listens", 0.1)
        registry = stack.enter_context(StrictRegistry(folder / "socket"))
        threading.Thread(target=registry.serve_forever, daemon=True).start()
        stack.callback(registry.shutdown)
        yield registry
