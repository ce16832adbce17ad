"""A loopback server that answers like S3, for what MinIO cannot do: archived objects, odd keys and chosen errors."""

import contextlib
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from urllib.parse import parse_qsl, unquote, urlsplit
from xml.etree import ElementTree
from xml.sax.saxutils import escape

from obstore.store import S3Store

from wingbeat.storage.objects import ObjectStorage

BASE = "s3://bucket/base"
ARCHIVED = (403, "InvalidObjectState")


class RefusingBucket(ThreadingHTTPServer):
    """Keeps objects in memory, by their whole key. `storage` is the real client, without retries."""

    def __init__(self):
        super().__init__(("127.0.0.1", 0), _Handler)
        self.objects = {}
        self.errors = {}
        """A status and an error code, by method and key. The key "" stands for all."""
        self.reads = []
        config = {"endpoint": f"http://127.0.0.1:{self.server_port}", "region": "test", "skip_signature": True}
        options = {"client_options": {"allow_http": True, "timeout": "20s"}, "retry_config": {"max_retries": 0}}
        self.storage = ObjectStorage(BASE, S3Store("bucket", prefix="base", config=config, **options))

    def add(self, uri, data=b"x"):
        """As boto3 does, which takes any key."""
        self.objects[_key(uri)] = data

    def refuse(self, uri, status, code, methods=("GET",)):
        self.errors |= {(method, _key(uri)): (status, code) for method in methods}

    def has(self, uri):
        return _key(uri) in self.objects


def _key(uri):
    return uri.removeprefix("s3://bucket/")


@contextlib.contextmanager
def refusing_bucket():
    with RefusingBucket() as server:
        threading.Thread(target=server.serve_forever, args=(0.01,), daemon=True).start()
        try:
            yield server
        finally:
            server.shutdown()


class _Handler(BaseHTTPRequestHandler):
    def log_message(self, *_):
        pass

    def respond(self, status, body=b"", **headers):
        self.send_response(status)
        usual = {"ETag": '"1"', "Last-Modified": "Wed, 01 Jan 2020 00:00:00 GMT", "Content-Length": len(body)}
        for name, value in (usual | headers).items():
            self.send_header(name.replace("_", "-"), str(value))
        self.end_headers()
        if self.command != "HEAD":
            self.wfile.write(body)

    def error(self, status, code):
        request = f"<RequestId>{self.client_address[1]}</RequestId>"
        self.respond(status, f"<Error><Code>{code}</Code><Message>Sorry</Message>{request}</Error>".encode())

    def serve(self):
        url, objects, errors = urlsplit(self.path), self.server.objects, self.server.errors
        key = unquote(url.path).removeprefix("/bucket").removeprefix("/")
        body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        if error := errors.get((self.command, key)) or errors.get((self.command, "")):
            self.error(*error)
        elif self.command == "POST":
            self.delete_all(body)
        elif self.command == "PUT":
            self.put(key, body)
        elif not key:
            self.list(dict(parse_qsl(url.query)))
        elif key in objects:
            self.get(key)
        else:
            self.error(404, "NoSuchKey")

    do_GET = do_HEAD = do_PUT = do_POST = serve

    def put(self, key, body):
        objects = self.server.objects
        if not (source := self.headers.get("x-amz-copy-source")):
            objects[key] = body
            return self.respond(200)
        if (source := unquote(source).removeprefix("bucket/")) not in objects:
            return self.error(404, "NoSuchKey")
        objects[key] = objects[source]
        return self.respond(200, b"<CopyObjectResult><ETag>1</ETag></CopyObjectResult>")

    def get(self, key):
        data = self.server.objects[key]
        if self.command == "GET":
            self.server.reads.append(key)
        if "Range" not in self.headers:
            return self.respond(200, data)
        first, last = map(int, self.headers["Range"].removeprefix("bytes=").split("-"))
        if first >= len(data):
            return self.error(416, "InvalidRange")
        part = data[first : last + 1]
        return self.respond(206, part, Content_Range=f"bytes {first}-{first + len(part) - 1}/{len(data)}")

    def list(self, query):
        prefix, entries = query.get("prefix", ""), {}
        for key, data in sorted(self.server.objects.items()):
            if not key.startswith(prefix) or key <= query.get("start-after", ""):
                continue
            name, slash, _ = key.removeprefix(prefix).partition("/")
            if slash and "delimiter" in query:
                entries[f"{name}/"] = f"<CommonPrefixes><Prefix>{escape(prefix + name)}/</Prefix></CommonPrefixes>"
            else:
                details = f"<Size>{len(data)}</Size><LastModified>2020-01-01T00:00:00Z</LastModified>"
                entries[key] = f"<Contents><Key>{escape(key)}</Key>{details}</Contents>"
        in_order = sorted(entries.values(), key=lambda entry: entry.startswith("<Common"))
        self.respond(200, f"<ListBucketResult>{''.join(in_order)}</ListBucketResult>".encode())

    def delete_all(self, body):
        keys = [each.text for each in ElementTree.fromstring(body).findall(".//{*}Key")]
        for key in keys:
            self.server.objects.pop(key, None)
        deleted = "".join(f"<Deleted><Key>{escape(key)}</Key></Deleted>" for key in keys)
        self.respond(200, f"<DeleteResult>{deleted}</DeleteResult>".encode())
