"""The data process: transfers by signed URL and the bucket proxy, beside the control plane and never on its loop.

`python -P -m wingbeat.storage.server --folder F --storage URI --port P`, started and watched by `DataServer`. It says
the port it got on its standard output (one line) and ends when its standard input does, so it never outlives its
server. One thread serves one connection: they are few and all of them are busy copying, which needs no Python lock.
"""

from __future__ import annotations

import argparse
import base64
import binascii
import errno
import mimetypes
import os
import re
import resource
import signal
import socket
import ssl
import sys
import threading
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from http import HTTPStatus
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import TYPE_CHECKING, Any
from urllib.parse import SplitResult, quote, urlsplit

from wingbeat.network.host_names import HostNames
from wingbeat.network.tls import HANDSHAKE, ServerCertificate
from wingbeat.sdk.text import advice
from wingbeat.storage.folder import FolderStorage
from wingbeat.storage.layout import content_folder
from wingbeat.storage.opening import open_storage
from wingbeat.storage.protocol import ObjectMissing, OutsideStorage, Storage, StorageFull, StorageUnavailable
from wingbeat.storage.signing import AGAIN, BadToken, Grant, Signer
from wingbeat.storage.transfer import Interrupted, digest_of, open_file, reading, receive, renew, repair, storing

if TYPE_CHECKING:
    from wingbeat.storage.proxy.operations import BucketProxy

_PROBED = ("/", "/healthz", "/readyz")
"""Paths of load balancers' health checks, which send host names of their own."""
_SAVE = re.compile(r"\?save(\.parquet|\.csv)?$")
"""Ends the URL of a download that a browser is to save, with an extension to add to its name."""
_CONNECTIONS = 2048
"""A task that uses the bucket proxy opens a few dozen."""
_TRANSFERS = 24
"""Uploads at the same time, each with 2 MiB of buffers; further ones wait."""
_IDLE = 60.0
"""Seconds without a byte from a client before its connection is closed."""
_HANDSHAKE = 10.0
_LINGER = 64 << 20
"""Bytes of a refused upload that are read on, so that the client gets to see the refusal."""
_OS_ERRORS: dict[int | None, tuple[HTTPStatus, str]] = {
    errno.ENAMETOOLONG: (HTTPStatus.BAD_REQUEST, "use a shorter name"),
    errno.ENOTDIR: (HTTPStatus.CONFLICT, "use another name"),
    errno.ENOSPC: (HTTPStatus.INSUFFICIENT_STORAGE, "free some space on the server"),
}


class Refused(Exception):
    """An answer other than success, with words."""

    def __init__(self, status: HTTPStatus, message: str) -> None:
        super().__init__(message)
        self.status = status
        self.message = message


def _parts(url: str, header: str) -> SplitResult:
    try:
        return urlsplit(url)
    except ValueError:
        raise Refused(HTTPStatus.BAD_REQUEST, f"the header {header} of this request is not valid") from None


def _digest(announced: str) -> str:
    """A Content-MD5 in hex."""
    try:
        return base64.b64decode(announced, validate=True).hex()
    except binascii.Error:
        raise Refused(HTTPStatus.BAD_REQUEST, "the header Content-MD5 of this request is not base64") from None


class DataHTTPServer(ThreadingHTTPServer):
    daemon_threads = True
    block_on_close = False
    request_queue_size = 128
    certificate: ServerCertificate | None = None
    """With one, it accepts TLS as well."""
    proxy: BucketProxy | None = None

    def __init__(
        self, address: tuple[str, int], storage: Storage, signer: Signer, folder: Path, hosts: list[str]
    ) -> None:
        if ":" in address[0]:
            self.address_family = socket.AF_INET6
        self.storage = storage
        self.signer = signer
        self.incoming = folder / "incoming"
        self.hosts = HostNames(address[0], hosts)
        self.transfers = threading.BoundedSemaphore(_TRANSFERS)
        self._connections = threading.BoundedSemaphore(_CONNECTIONS)
        self.busy = 0
        self.idle = threading.Condition()
        super().__init__(address, DataHandler)

    def server_bind(self) -> None:
        # Not HTTPServer's: it looks its own name up, which may take seconds.
        socket.socket.setsockopt(self.socket, socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        self.socket.bind(self.server_address)
        self.server_address = self.socket.getsockname()

    def process_request(self, request: Any, client_address: Any) -> None:
        if not self._connections.acquire(blocking=False):
            self.shutdown_request(request)
            return
        super().process_request(request, client_address)

    def process_request_thread(self, request: Any, client_address: Any) -> None:
        try:
            if self.certificate is not None:
                request.settimeout(_HANDSHAKE)
                if request.recv(1, socket.MSG_PEEK) == HANDSHAKE:
                    request = self.certificate.context().wrap_socket(request, server_side=True)
            super().process_request_thread(request, client_address)
        except OSError:
            request.close()
        finally:
            self._connections.release()

    def handle_error(self, request: Any, client_address: Any) -> None:
        if not isinstance(sys.exception(), (ConnectionError, TimeoutError, ssl.SSLError)):
            super().handle_error(request, client_address)

    @contextmanager
    def at_work(self) -> Iterator[None]:
        with self.idle:
            self.busy += 1
        try:
            yield
        finally:
            with self.idle:
                self.busy -= 1
                self.idle.notify_all()

    def drain(self, seconds: float) -> None:
        """Accept nothing new and wait until what is under way has ended."""
        stop = threading.Thread(target=self.shutdown, daemon=True)
        stop.start()
        # Wake its loop up, which otherwise looks every half second.
        with suppress(OSError):
            socket.create_connection((str(self.server_address[0]), self.server_address[1]), timeout=1).close()
        stop.join()
        with self.idle:
            self.idle.wait_for(lambda: self.busy == 0, timeout=seconds)


class DataHandler(BaseHTTPRequestHandler):
    server: DataHTTPServer
    protocol_version = "HTTP/1.1"
    server_version = "wingbeat"
    sys_version = ""
    timeout = _IDLE
    disable_nagle_algorithm = True

    def do_PUT(self) -> None:
        self._answer(self._put)

    def do_GET(self) -> None:
        self._answer(self._get)

    def do_HEAD(self) -> None:
        self._answer(self._get)

    def do_POST(self) -> None:
        self._answer(self._unsupported)

    def do_DELETE(self) -> None:
        self._answer(self._unsupported)

    def _unsupported(self) -> None:
        self.close_connection = True
        raise Refused(HTTPStatus.NOT_IMPLEMENTED, f"signed URLs take GET, HEAD and PUT, not {self.command}")

    def _answer(self, handle: Any) -> None:
        with self.server.at_work():
            try:
                if self.server.proxy and self.headers.get("Authorization", "").startswith("AWS4-"):
                    self._answered = True
                    self.server.proxy.serve(self)
                    return
                if self.command in ("GET", "HEAD") and self.path in _PROBED:
                    self._respond(HTTPStatus.OK, b"ok\n")
                    return
                self._check_caller()
                handle()
            except Refused as refusal:
                self._refuse(refusal.status, refusal.message)
            except BadToken as error:
                self._refuse(HTTPStatus.FORBIDDEN, str(error))
            except OutsideStorage as error:
                self._refuse(HTTPStatus.FORBIDDEN, str(error))
            except ObjectMissing as error:
                self._refuse(HTTPStatus.NOT_FOUND, str(error))
            except StorageFull as error:
                self._refuse(HTTPStatus.INSUFFICIENT_STORAGE, str(error))
            except StorageUnavailable as error:
                self._refuse(HTTPStatus.SERVICE_UNAVAILABLE, str(error))
            except (Interrupted, ConnectionError, TimeoutError, ssl.SSLError):
                self.close_connection = True
            except OSError as error:
                if self._answered:
                    raise
                status, remedy = _OS_ERRORS.get(error.errno, (HTTPStatus.INTERNAL_SERVER_ERROR, advice.DOCTOR()))
                self._refuse(status, f"the storage cannot serve this request: {error}; {remedy}")

    def end_headers(self) -> None:
        self._answered = self.command != "PUT"  # an upload may only have been told to continue
        super().end_headers()

    def _check_caller(self) -> None:
        """A web page that was opened in a browser here must get nowhere, whatever name it gives this host."""
        host = _parts(f"//{self.headers.get('Host', '')}", "Host").hostname or ""
        if not self.server.hosts.accepts(host):
            raise Refused(HTTPStatus.FORBIDDEN, f"the host name {host!r} is not allowed; add it with --allow-host")
        origin = self.headers.get("Origin")
        if origin is not None and _parts(origin, "Origin").netloc != self.headers.get("Host"):
            raise Refused(HTTPStatus.FORBIDDEN, f"cross-origin requests (from {origin!r}) are not allowed")

    def handle_expect_100(self) -> bool:
        return True  # the client may go on once it was found to be allowed to: see _put

    def _grant(self, kind: str) -> Grant:
        token = _SAVE.sub("", self.path.removeprefix(f"/{kind}/"))
        return self.server.signer.check(token, {"upload": "PUT", "download": "GET"}[kind])

    def _put(self) -> None:
        if not self.path.startswith("/upload/"):
            raise Refused(HTTPStatus.NOT_FOUND, "path not found; uploads go to /upload/TOKEN")
        grant = self._grant("upload")
        length = self.headers.get("Content-Length", "")
        if not re.fullmatch(r"[0-9]{1,18}", length):
            raise Refused(HTTPStatus.LENGTH_REQUIRED, "an upload requires a Content-Length header")
        if int(length) > grant.limit:
            raise Refused(
                HTTPStatus.REQUEST_ENTITY_TOO_LARGE, f"the upload of {length} bytes exceeds the limit of {grant.limit}"
            )
        announced = self.headers.get("Content-MD5", "")
        if announced and grant.md5 and announced != base64.b64encode(bytes.fromhex(grant.md5)).decode():
            raise Refused(
                HTTPStatus.FORBIDDEN,
                f"the Content-MD5 does not match the signed URL for {grant.uri}; {AGAIN}",
            )
        wanted = grant.md5 or (_digest(announced) if announced else "")
        if self.headers.get("Expect", "").lower() == "100-continue":
            super().handle_expect_100()
        digest, storage = "", self.server.storage
        with ExitStack() as files:
            try:
                with self.server.transfers, storing(storage, grant.uri, self.server.incoming) as file:
                    received = files.enter_context(open(os.dup(file), "rb"))
                    digest = receive(self.rfile.readinto1, int(length), file)
                    self._body_read = True
                    if wanted and digest != wanted:
                        message = (
                            f"the content for {grant.uri} has the MD5 {digest}, not {wanted}: it changed during the "
                            "upload; upload it again"
                        )
                        raise Refused(HTTPStatus.BAD_REQUEST, message)
            except FileExistsError:
                if digest_of(storage, grant.uri) == digest:
                    renew(storage, grant.uri, received)
                elif content_folder(bytes.fromhex(digest)) in grant.uri.split("/"):  # Its name says what it must hold.
                    repair(storage, grant.uri, received)
                else:
                    message = (
                        f"{grant.uri} already exists with different content and cannot be overwritten. If it is in a "
                        "Dir that has this file name in several subfolders, install the client plugin "
                        "wingbeat-client, which keeps them apart. Otherwise, to upload to a new location, "
                        f"{advice.CLEAR_CACHE()}"
                    )
                    raise Refused(HTTPStatus.CONFLICT, message) from None
        self._respond(HTTPStatus.OK, b"")

    def _get(self) -> None:
        if not self.path.startswith("/download/"):
            raise Refused(HTTPStatus.NOT_FOUND, "path not found; downloads come from /download/TOKEN")
        grant = self._grant("download")
        storage = self.server.storage
        if isinstance(storage, FolderStorage):
            with open_file(storage, grant.uri) as (file, size):
                first, count = self._head_of_content(grant.uri, size)
                if self.command == "GET" and count:
                    self.wfile.flush()
                    self.connection.sendfile(file, first, count)
            return
        with reading(storage, grant.uri) as (size, chunks):
            first, count = self._head_of_content(grant.uri, size)
            if self.command == "GET":
                for chunk in chunks(first, count):
                    self.wfile.write(chunk)

    def _head_of_content(self, uri: str, size: int) -> tuple[int, int]:
        """Send status and headers; which bytes are to follow."""
        first, count = 0, size
        wanted = re.fullmatch(r"bytes=([0-9]{0,19})-([0-9]{0,19})", self.headers.get("Range", ""))
        if wanted and any(wanted.groups()):
            begin, end = wanted.groups()
            first = int(begin) if begin else max(0, size - int(end))
            last = min(int(end), size - 1) if begin and end else size - 1
            if first > last:
                self.send_response(HTTPStatus.REQUESTED_RANGE_NOT_SATISFIABLE)
                self.send_header("Content-Range", f"bytes */{size}")
                self.send_header("Content-Length", "0")
                self.end_headers()
                return 0, 0
            count = last - first + 1
            self.send_response(HTTPStatus.PARTIAL_CONTENT)
            self.send_header("Content-Range", f"bytes {first}-{last}/{size}")
        else:
            self.send_response(HTTPStatus.OK)
        kind = mimetypes.guess_type(uri)[0] or "application/octet-stream"
        self.send_header("Content-Type", f"{kind}; charset=utf-8" if kind.startswith("text/") else kind)
        self.send_header("Content-Length", str(count))
        if save := _SAVE.search(self.path):
            name = uri.rpartition("/")[2] + (save[1] or "")
            self.send_header("Content-Disposition", f"attachment; filename*=UTF-8''{quote(name)}")
        self.send_header("Accept-Ranges", "bytes")
        # What a task wrote may be hostile: it gets an origin of its own and no other type than it has.
        self.send_header("Content-Security-Policy", "sandbox allow-scripts")
        self.send_header("X-Content-Type-Options", "nosniff")
        self.send_header("Cache-Control", "private, no-cache")
        self.end_headers()
        return first, count

    def _respond(self, status: HTTPStatus, body: bytes) -> None:
        self.send_response(status)
        self.send_header("Content-Type", "text/plain; charset=utf-8")
        self.send_header("Content-Length", str(len(body)))
        if self.close_connection:
            self.send_header("Connection", "close")
        self.end_headers()
        if self.command != "HEAD":
            self.wfile.write(body)

    _body_read = _answered = False

    def _refuse(self, status: HTTPStatus, message: str) -> None:
        body_left = self.command == "PUT" and not self._body_read
        self.close_connection = self.close_connection or body_left
        self._respond(status, f"wingbeat: {message}\n".encode())
        if body_left:
            self._read_on()

    def _read_on(self) -> None:
        self.wfile.flush()
        self.connection.shutdown(socket.SHUT_WR)
        self.connection.settimeout(5)
        left = min(int(self.headers.get("Content-Length") or 0), _LINGER)
        try:
            while left > 0 and (chunk := self.rfile.read1(min(left, 1 << 20))):
                left -= len(chunk)
        except OSError:
            pass

    def parse_request(self) -> bool:
        self._body_read = self._answered = False
        return super().parse_request()

    def log_message(self, format: str, *args: Any) -> None:
        """Nothing: each URL is a key."""


def _start_proxy(storage: Storage, keys_socket: int, incoming: Path, *, replicated: bool) -> BucketProxy:
    # Imported late: a server with a storage folder starts without a cloud's client.
    from wingbeat.storage.objects import ObjectStorage
    from wingbeat.storage.proxy.keys import AccessKeys
    from wingbeat.storage.proxy.operations import BucketProxy

    assert isinstance(storage, ObjectStorage)
    proxy = BucketProxy(storage, AccessKeys(socket.socket(fileno=keys_socket)), incoming, replicated=replicated)
    threading.Thread(target=proxy.keep_sweeping, daemon=True).start()
    return proxy


def _allow_open_files() -> None:
    """Each connection may also have a file and a connection to the bucket."""
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    with suppress(ValueError, OSError):
        resource.setrlimit(resource.RLIMIT_NOFILE, (max(soft, min(4 * _CONNECTIONS, hard)), hard))


def main() -> None:
    parser = argparse.ArgumentParser(prog="wingbeat.storage.server", description=__doc__)
    parser.add_argument("--folder", type=Path, required=True, help="folder for the signing key and incoming files")
    parser.add_argument("--storage", required=True, help="the base URI of the storage")
    parser.add_argument("--host", default="127.0.0.1")
    parser.add_argument("--port", type=int, default=0)
    parser.add_argument("--allow-host", action="append", default=[], help="an additional host name to accept")
    parser.add_argument("--certificate", type=Path, help="a PEM file with the TLS certificate chain and its key")
    parser.add_argument("--isolated-domain", action="append", default=[], help="see FolderStorage.isolated_domains")
    parser.add_argument("--keys-socket", type=int, help="a descriptor over which the server says who holds a key")
    parser.add_argument("--replicated", action="store_true", help="keep the parts of uploads in the bucket")
    options = parser.parse_args()
    _allow_open_files()
    signal.signal(signal.SIGINT, signal.SIG_IGN)
    address = (options.host, options.port)
    storage = open_storage(options.storage)
    if isinstance(storage, FolderStorage):
        storage.isolated_domains = options.isolated_domain
    signer = Signer.load(options.folder / "signing.key")
    server = DataHTTPServer(address, storage, signer, options.folder, options.allow_host)
    server.certificate = ServerCertificate(options.certificate) if options.certificate else None
    if options.keys_socket is not None:
        server.proxy = _start_proxy(storage, options.keys_socket, server.incoming, replicated=options.replicated)

    def until_input_ends() -> None:
        # Not sys.stdin: this thread would hold its lock at the end, which Python takes for a deadlock and aborts.
        while os.read(0, 4096):
            pass
        server.drain(5)

    signal.signal(signal.SIGTERM, lambda *_: threading.Thread(target=server.drain, args=(5,), daemon=True).start())
    threading.Thread(target=until_input_ends, daemon=True).start()
    with suppress(BrokenPipeError):  # the server is gone already, which the thread above sees too
        os.write(1, f"{server.server_address[1]}\n".encode())
    server.serve_forever()
    with server.idle:
        server.idle.wait_for(lambda: server.busy == 0, timeout=5)


if __name__ == "__main__":
    main()
