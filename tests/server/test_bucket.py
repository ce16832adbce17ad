"""What the server asks of its bucket at start-up and later, against a mock of S3."""

import asyncio
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import httpx
import pytest
from prometheus_client import REGISTRY
from tests.pages.made import Maker, MemoryLogs
from tests.support.cli import Cli

from wingbeat.database import Records, open_database
from wingbeat.server.web.bucket import BucketHealth
from wingbeat.server.web.dependencies import Dependencies
from wingbeat.storage import FolderStorage, StorageUnavailable, objects


class Bucket(BaseHTTPRequestHandler):
    def answer(self):
        self.rfile.read(int(self.headers.get("content-length", 0)))
        self.server.methods.append(self.command)
        body = b"<ListBucketResult></ListBucketResult>"
        self.send_response(self.server.status)
        for header in (("etag", '"1"'), ("last-modified", "Fri, 02 Jan 2026 03:04:05 GMT")):
            self.send_header(*header)
        self.send_header("content-length", str(len(body)))
        self.end_headers()
        self.wfile.write(body * (self.command != "HEAD"))

    do_GET = do_PUT = do_HEAD = answer


@pytest.fixture
def s3(monkeypatch):
    monkeypatch.setitem(objects._RETRIES, "max_retries", 0)
    with ThreadingHTTPServer(("127.0.0.1", 0), Bucket) as server:
        server.status, server.methods = 200, []
        threading.Thread(target=server.serve_forever, args=(0.01,), daemon=True).start()
        config = {"endpoint": f"http://127.0.0.1:{server.server_port}", "access_key_id": "a", "secret_access_key": "b"}
        server.health = BucketHealth(objects.ObjectStorage.open("s3://bucket/prefix", config))
        yield server
        server.shutdown()


@pytest.mark.parametrize(("status", "used", "starts"), [(503, True, True), (503, False, False), (403, True, False)])
async def test_only_an_outage_of_a_bucket_in_use_lets_the_server_start(s3, tmp_path, status, used, starts):
    database = await open_database(tmp_path / "db")
    if used:
        await Maker(Records(database), FolderStorage(tmp_path / "data"), MemoryLogs()).root()
    s3.status = status
    (outcome,) = await asyncio.gather(s3.health.verify_at_start(database), return_exceptions=True)
    await database.close()
    assert outcome is None if starts else isinstance(outcome, StorageUnavailable)


async def test_probes_write_once_and_report_an_outage(s3):
    async def until(up):
        async with asyncio.timeout(60):
            while REGISTRY.get_sample_value("wingbeat_dependency_up", {"dependency": "mock"}) != up:
                await asyncio.sleep(0.01)

    dependencies = Dependencies()
    watching = asyncio.create_task(dependencies.watch("mock", s3.health.probe, interval=0.01))
    for s3.status, up in ((200, 1), (503, 0), (200, 1)):
        await until(up)
        assert ("mock" in dependencies.problems) is not bool(up)
    watching.cancel()
    assert s3.methods.count("PUT") == 1


@pytest.mark.usefixtures("starts_processes")
def test_a_server_stays_ready_without_its_bucket_and_probes_never_write(s3, tmp_path, unused_tcp_port):
    cli = Cli(tmp_path)
    variables = {"FLYTE_AWS_ENDPOINT": f"http://127.0.0.1:{s3.server_port}", "AWS_REGION": "us-east-1"}
    variables |= {"FLYTE_AWS_ACCESS_KEY_ID": "a", "FLYTE_AWS_SECRET_ACCESS_KEY": "b"}
    try:
        started = cli("up", "--detach", "--port", str(unused_tcp_port), "--storage", "s3://bucket/prefix", **variables)
        assert started.code == 0, started.err
        s3.status, writes = 503, s3.methods.count("PUT")
        assert [httpx.get(f"http://localhost:{unused_tcp_port}/readyz").status_code for _ in range(3)] == [200] * 3
        assert s3.methods.count("PUT") == writes
    finally:
        cli("stop")
