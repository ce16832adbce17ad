"""The bucket proxy between real S3 clients and real stores."""

from __future__ import annotations

import asyncio
import io
import os
import secrets
import signal
import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import boto3
import obstore
import pyarrow as pa
import pyarrow.dataset
import pyarrow.fs
import pytest
from botocore.config import Config
from botocore.exceptions import ClientError
from obstore.store import S3Store
from tests.storage.s3_server import BUCKET, S3
from tests.support.waiting import until

from wingbeat.sdk.runtime.bucket_proxy import CREDENTIAL_VARIABLE, open_store, proxy_location
from wingbeat.sdk.runtime.bucket_proxy import Proxy as ProxyAddress
from wingbeat.storage import DataServer, Storage
from wingbeat.storage.proxy.keys import AccessKey
from wingbeat.storage.proxy.scope import DataScope
from wingbeat.storage.proxy.staged import FOLDER, StagedUploads

pytestmark = [pytest.mark.s3, pytest.mark.timeout(900)]

SCHEMES = ["s3", "gs", "abfss"]
OWN = "raw/shop/development/r1"
FOREIGN = "raw/hr/development/r2"
PART = 5 << 20


class Proxy:
    """A data process, on an event loop of its own so that tests can use blocking clients."""

    def __init__(self, storage: Storage, folder: Path, loop: asyncio.AbstractEventLoop) -> None:
        self.storage = storage
        self.folder = folder
        self.root = proxy_location(storage.base_uri)[1]
        self.keys = {"task": AccessKey("secret", DataScope("shop", ("development",), (f"{FOREIGN}/given",)))}
        self._loop = loop

    def wait(self, work: Any) -> Any:
        return asyncio.run_coroutine_threadsafe(work, self._loop).result()

    def start(self, *, ready: bool = True, replicated: bool = False) -> None:
        async def find_key(key_id: str) -> AccessKey | None:
            return self.keys.get(key_id)

        self.server = DataServer(self.folder, self.storage.base_uri, replicated=replicated)
        self.server.find_key = find_key if ready else None
        self.wait(self.server.start())

    def stop(self) -> None:
        self.wait(self.server.stop())

    def store(self, path: str, content: bytes) -> str:
        """Write with the server's own client. Returns the key."""
        self.wait(self.storage.put(self.storage.join(path), content))
        return self.root + path

    def stored(self, path: str) -> bytes:
        return self.wait(self.storage.get(self.storage.join(path)))

    def boto(self, key_id: str = "task", secret: str = "secret") -> Any:
        config = Config(retries={"total_max_attempts": 1}, read_timeout=300)
        keys = {"aws_access_key_id": key_id, "aws_secret_access_key": secret}
        return boto3.client("s3", "us-east-1", endpoint_url=self.server.base_url, config=config, **keys)

    def obstore(self) -> S3Store:
        keys = {"access_key_id": "task", "secret_access_key": "secret"}
        options = {"allow_http": True, "timeout": "300s"}
        return S3Store(BUCKET, prefix=self.root, endpoint=self.server.base_url, client_options=options, **keys)

    def parts(self) -> list[Path]:
        return list(self.folder.glob("incoming/parts/*/[0-9]*"))


@pytest.fixture
def loop() -> Iterator[asyncio.AbstractEventLoop]:
    loop = asyncio.new_event_loop()
    thread = threading.Thread(target=loop.run_forever)
    thread.start()
    yield loop
    loop.call_soon_threadsafe(loop.stop)
    thread.join()
    loop.close()


@pytest.fixture
def proxy(bucket_storage: Storage, tmp_path: Path, loop: asyncio.AbstractEventLoop) -> Iterator[Proxy]:
    proxy = Proxy(bucket_storage, tmp_path / "transfer", loop)
    proxy.start()
    yield proxy
    proxy.stop()


def refusal(call: Any, **arguments: Any) -> str:
    with pytest.raises(ClientError) as raised:
        call(**{"Bucket": BUCKET, **arguments})
    return "{Code}: {Message}".format(**raised.value.response["Error"])


@pytest.mark.parametrize("scheme", SCHEMES)
def test_obstore_writes_reads_lists_and_deletes(proxy: Proxy) -> None:
    store = proxy.obstore()
    names = ["a b.txt", "grüße.txt", "100%.txt", "%41.txt", "a+b&c=d;e@f.txt", "#1?.txt", "sub/<x>", "empty"]
    for name in names:
        content = b"" if name == "empty" else name.encode()
        store.put(f"{OWN}/{name}", content, attributes={"Content-Type": "text/html"})
        assert proxy.stored(f"{OWN}/{name}") == content == store.get(f"{OWN}/{name}").bytes()
    assert store.get(f"{OWN}/sub/<x>").attributes == {"Content-Type": "text/html"}
    assert [each["path"] for each in store.list(OWN).collect()] == sorted(f"{OWN}/{name}" for name in names)
    assert store.list_with_delimiter(OWN)["common_prefixes"] == [f"{OWN}/sub"]
    store.delete([f"{OWN}/{name}" for name in names])
    with pytest.raises(FileNotFoundError):
        store.head(f"{OWN}/empty")


@pytest.mark.parametrize("scheme", SCHEMES)
@pytest.mark.parametrize("size", [3 << 20, 4 * PART + 1])
def test_a_large_file_arrives_whole_and_is_read_in_ranges(proxy: Proxy, size: int) -> None:
    content, key = secrets.token_bytes(size), f"{proxy.root}{OWN}/large"
    proxy.obstore().put(f"{OWN}/large", content)
    assert proxy.stored(f"{OWN}/large") == content == proxy.obstore().get(f"{OWN}/large").bytes()
    assert not proxy.parts()
    client = proxy.boto()
    for wanted, expected in {"5-9": content[5:10], "-7": content[-7:], f"9-{size + 9}": content[9:]}.items():
        assert client.get_object(Bucket=BUCKET, Key=key, Range=f"bytes={wanted}")["Body"].read() == expected
    assert refusal(client.get_object, Key=key, Range=f"bytes={size}-").startswith("InvalidRange")


@pytest.mark.parametrize("scheme", ["s3", "abfss"])
def test_a_conditional_write_keeps_its_condition(proxy: Proxy) -> None:
    store, path = proxy.obstore(), f"{OWN}/lock"
    first = {"e_tag": store.put(path, b"first", mode="create")["e_tag"]}
    with pytest.raises(obstore.exceptions.AlreadyExistsError):
        store.put(path, b"rival", mode="create")
    store.put(path, b"second", mode=first)
    with pytest.raises(obstore.exceptions.PreconditionError):
        store.put(path, b"rival", mode=first)
    assert proxy.stored(path) == b"second"


def test_boto3_transfers_copies_and_pages(proxy: Proxy) -> None:
    client, content, folder = proxy.boto(), secrets.token_bytes(17 << 20), f"{proxy.root}{OWN}"
    client.upload_fileobj(io.BytesIO(content), BUCKET, f"{folder}/a1")
    client.copy({"Bucket": BUCKET, "Key": f"{folder}/a1"}, BUCKET, f"{folder}/a2")
    client.copy_object(CopySource=f"{BUCKET}/{folder}/a2", Bucket=BUCKET, Key=f"{folder}/a3/in side")
    client.put_object(Bucket=BUCKET, Key=f"{folder}/b", Body=b"other", Metadata={"colour": "red"})
    assert client.head_object(Bucket=BUCKET, Key=f"{folder}/b")["Metadata"] == {"colour": "red"}
    client.download_fileobj(BUCKET, f"{folder}/a3/in side", read := io.BytesIO())
    assert read.getvalue() == content
    for version in ("list_objects", "list_objects_v2"):
        for delimiter, last in (("", "a3/in side"), ("/", "a3/")):
            options = {"Prefix": f"{folder}/a", "Delimiter": delimiter, "PaginationConfig": {"PageSize": 1}}
            pages = client.get_paginator(version).paginate(Bucket=BUCKET, **options)
            keys = list(pages.search("[Contents[].Key, CommonPrefixes[].Prefix][]"))
            assert keys == [f"{folder}/{name}" for name in ("a1", "a2", last)]


@pytest.mark.parametrize("scheme", ["s3", "abfss"])
def test_arrow_writes_and_reads_a_partitioned_dataset(proxy: Proxy) -> None:
    keys = {"access_key": "task", "secret_key": "secret", "region": "us-east-1"}
    files = pyarrow.fs.S3FileSystem(endpoint_override=proxy.server.base_url, request_timeout=300, **keys)
    table, folder = pa.table({"n": [1, 2, 3], "part": ["x", "x", "y"]}), f"{BUCKET}/{proxy.root}{OWN}/table"
    pyarrow.dataset.write_dataset(table, folder, filesystem=files, format="parquet", partitioning=["part"])
    assert pyarrow.dataset.dataset(folder, filesystem=files, partitioning=["part"]).to_table() == table
    files.delete_dir(folder)
    assert proxy.obstore().list(OWN).collect() == []


def test_another_project_can_neither_be_listed_nor_read_nor_changed(proxy: Proxy) -> None:
    client, own = proxy.boto(), proxy.store(f"{OWN}/own", b"own")
    private = proxy.store(f"{FOREIGN}/salaries.csv", b"private")
    sibling = proxy.store(f"{FOREIGN}/given-not", b"private")
    root = proxy.root
    for prefix in ("", root, f"{root}raw/", f"{root}raw/h", f"{root}{FOREIGN}/", f"{root}aa/runs/", root[:-2]):
        assert refusal(client.list_objects_v2, Prefix=prefix).startswith("AccessDenied")
    upload = {"Key": own, "UploadId": client.create_multipart_upload(Bucket=BUCKET, Key=own)["UploadId"]}
    for key in (private, sibling, f"{root}wingbeat-owner.json", f"{root}raw\\hr\\development/shop/development/x", "x"):
        source = {"Bucket": BUCKET, "Key": key}
        refusals = [
            refusal(client.get_object, Key=key),
            refusal(client.put_object, Key=key, Body=b"changed"),
            refusal(client.delete_object, Key=key),
            refusal(client.create_multipart_upload, Key=key),
            refusal(client.upload_part, **upload | {"Key": key}, PartNumber=1, Body=b"changed"),
            refusal(client.upload_part_copy, **upload, PartNumber=1, CopySource=source),
            refusal(client.copy_object, Key=own, CopySource=source),
            refusal(client.copy_object, Key=key, CopySource={"Bucket": BUCKET, "Key": own}),
            client.delete_objects(Bucket=BUCKET, Delete={"Objects": [{"Key": key}]})["Errors"][0]["Code"],
        ]
        assert {each.partition(":")[0] for each in refusals} == {"AccessDenied"}
    assert "pass it as an input" in refusal(client.get_object, Key=private)
    assert "keys of its own" in refusal(client.get_object, Bucket="other", Key=own)
    assert "'..'" in refusal(client.get_object, Key=f"{root}{OWN}/../../../hr/development/r2/salaries.csv")
    assert "not available" in refusal(client.put_object_acl, Key=own, ACL="public-read")
    assert proxy.stored(f"{FOREIGN}/salaries.csv") == b"private"


def test_uploads_and_granted_data_are_read_only(proxy: Proxy) -> None:
    client = proxy.boto()
    proxy.store(f"{FOREIGN}/given-not", b"private")
    for path in (f"{FOREIGN}/given/a", "uploads/org/shop/code", "runs/org/shop/development/offloaded-inputs/a"):
        key = proxy.store(path, b"input")
        assert client.get_object(Bucket=BUCKET, Key=key)["Body"].read() == b"input"
        assert "read-only" in refusal(client.put_object, Key=key, Body=b"changed")
    listed = client.list_objects_v2(Bucket=BUCKET, Prefix=f"{proxy.root}{FOREIGN}/given")["Contents"]
    assert [each["Key"] for each in listed] == [f"{proxy.root}{FOREIGN}/given/a"]


def test_a_key_needs_its_secret_and_ends_with_its_holder(proxy: Proxy) -> None:
    key = proxy.store(f"{OWN}/own", b"own")
    assert refusal(proxy.boto(secret="wrong").get_object, Key=key).startswith("SignatureDoesNotMatch")
    assert refusal(proxy.boto("unknown").get_object, Key=key).startswith("InvalidAccessKeyId")
    client = proxy.boto()

    def is_refused() -> bool:
        try:
            client.get_object(Bucket=BUCKET, Key=key)
        except ClientError as error:
            return error.response["Error"]["Code"] == "InvalidAccessKeyId"
        return False

    assert not is_refused()
    proxy.keys.clear()
    until(is_refused, 60, "the key is still accepted")


def test_a_server_that_is_starting_asks_to_try_again(proxy: Proxy) -> None:
    proxy.stop()
    proxy.start(ready=False)
    assert refusal(proxy.boto().get_object, Key=f"{proxy.root}{OWN}/a").startswith("SlowDown")


@pytest.mark.parametrize("restart", [False, True])
def test_an_upload_has_exactly_the_parts_that_complete_it(proxy: Proxy, restart: bool) -> None:
    client, target = proxy.boto(), {"Bucket": BUCKET, "Key": f"{proxy.root}{OWN}/parts"}
    target["UploadId"] = client.create_multipart_upload(**target)["UploadId"]

    def send(number: int, letter: bytes) -> dict[str, Any]:
        return {
            "PartNumber": number,
            "ETag": client.upload_part(**target, PartNumber=number, Body=letter * PART)["ETag"],
        }

    last = send(5, b"c")
    send(1, b"x")
    send(2, b"y")
    if restart:
        proxy.stop()
        proxy.start()
    parts = {"Parts": [send(1, b"a"), send(3, b"b"), last]}
    wrong = {"Parts": [{**last, "ETag": "0" * 32}]}
    assert refusal(client.complete_multipart_upload, **target, MultipartUpload=wrong).startswith("InvalidPart")
    assert proxy.obstore().list(OWN).collect() == []
    etags = {client.complete_multipart_upload(**target, MultipartUpload=parts)["ETag"] for _ in range(2)}
    assert etags == {proxy.obstore().head(f"{OWN}/parts")["e_tag"]}
    assert proxy.stored(f"{OWN}/parts") == b"a" * PART + b"b" * PART + b"c" * PART


@pytest.mark.parametrize("end", ["abort", "holder"])
def test_the_parts_of_an_unfinished_upload_are_discarded(proxy: Proxy, end: str) -> None:
    client, target = proxy.boto(), {"Bucket": BUCKET, "Key": f"{proxy.root}{OWN}/parts"}
    target["UploadId"] = client.create_multipart_upload(**target)["UploadId"]
    client.upload_part(**target, PartNumber=1, Body=bytes(PART))
    assert proxy.parts()
    if end == "abort":
        client.abort_multipart_upload(**target)
    else:
        proxy.keys.clear()
        proxy.stop()
        proxy.start()
    until(lambda: not proxy.parts(), 120, "the parts are still there")
    assert proxy.wait(proxy.storage.list(proxy.storage.join(OWN))) == []


def test_an_aborted_upload_leaves_no_parts_in_the_bucket(proxy: Proxy, s3: S3) -> None:
    client, target = proxy.boto(), {"Bucket": BUCKET, "Key": f"{proxy.root}{OWN}/parts"}
    keys = {"aws_access_key_id": s3.access_key, "aws_secret_access_key": s3.secret_key}
    direct = boto3.client("s3", "us-east-1", endpoint_url=s3.variables["FLYTE_AWS_ENDPOINT"], **keys)

    def unfinished() -> list[Any]:
        return direct.list_multipart_uploads(Bucket=BUCKET, Prefix=target["Key"]).get("Uploads", [])

    target["UploadId"] = client.create_multipart_upload(**target)["UploadId"]
    client.upload_part(**target, PartNumber=1, Body=bytes(PART))
    until(unfinished, 50, "the first part was not passed on")
    client.abort_multipart_upload(**target)
    until(lambda: not unfinished(), 60, "the bucket still has the upload")


@pytest.fixture
def replicas(bucket_storage: Storage, tmp_path: Path, loop: asyncio.AbstractEventLoop) -> Iterator[list[Proxy]]:
    both = [Proxy(bucket_storage, tmp_path / name, loop) for name in "ab"]
    for each in both:
        each.start(replicated=True)
    yield both
    for each in both:
        each.stop()


def staged(proxy: Proxy) -> list[str]:
    return [each["path"].rpartition("/")[2] for each in obstore.list(proxy.storage.store, FOLDER).collect()]


@pytest.mark.parametrize("scheme", SCHEMES)
def test_any_replica_takes_any_request_of_an_upload(replicas: list[Proxy]) -> None:
    first, second = (each.boto() for each in replicas)
    key, contents = f"{replicas[0].root}{OWN}/large", [secrets.token_bytes(size) for size in (PART, 2 * PART + 3, 7)]
    upload = {"Bucket": BUCKET, "Key": key}
    upload["UploadId"] = first.create_multipart_upload(**upload, ContentType="text/csv")["UploadId"]
    second.upload_part(**upload, PartNumber=1, Body=b"replaced")
    parts = [
        {"PartNumber": number, "ETag": client.upload_part(**upload, PartNumber=number, Body=body)["ETag"]}
        for number, client, body in zip((3, 2, 1), (second, first, second), contents[::-1], strict=True)
    ][::-1]
    unknown = {"Parts": [*parts, {"PartNumber": 4, "ETag": "0" * 32}]}
    assert refusal(first.complete_multipart_upload, **upload, MultipartUpload=unknown).startswith("InvalidPart")
    assert refusal(first.get_object, Key=f"{replicas[0].root}{FOLDER}/{upload['UploadId']}/upload.json").startswith(
        "AccessDenied"
    )
    assert refusal(first.put_object, Key=f"{replicas[0].root}{FOLDER}/shop/development/x").startswith("AccessDenied")
    with ThreadPoolExecutor() as threads:
        clients = (first, second)
        list(threads.map(lambda x: x.complete_multipart_upload(**upload, MultipartUpload={"Parts": parts}), clients))
    assert replicas[0].stored(f"{OWN}/large") == b"".join(contents)
    assert second.head_object(Bucket=BUCKET, Key=key)["ContentType"] == "text/csv"
    assert first.complete_multipart_upload(**upload, MultipartUpload={"Parts": parts})["ETag"]
    assert staged(replicas[0]) == ["etag", "upload.json"]


@pytest.mark.parametrize("moment", ["parts", "completion"])
def test_an_upload_outlives_a_killed_replica(replicas: list[Proxy], moment: str, monkeypatch: Any) -> None:
    proxy, content = replicas[0], secrets.token_bytes(PART) * 24
    monkeypatch.setenv(CREDENTIAL_VARIABLE, "secret")
    address = ProxyAddress(proxy.server.base_url, proxy.storage.base_uri, "task", "")
    store = open_store(address, proxy.storage.base_uri)
    with ThreadPoolExecutor() as threads:
        done = threads.submit(store.put, f"{OWN}/large", content, max_concurrency=2)
        until(lambda: len(staged(proxy)) > (2 if moment == "parts" else 24), 120, "the parts arrive", 0.01)
        os.kill(proxy.server.pid, signal.SIGKILL)
        done.result()
    assert proxy.stored(f"{OWN}/large") == content


def test_the_staged_parts_of_an_ended_task_are_deleted(replicas: list[Proxy]) -> None:
    proxy = replicas[0]
    upload = {"Bucket": BUCKET, "Key": f"{proxy.root}{OWN}/large"}
    upload["UploadId"] = proxy.boto().create_multipart_upload(**upload)["UploadId"]
    proxy.boto().upload_part(**upload, PartNumber=1, Body=b"part")
    uploads = StagedUploads(proxy.storage.store)
    uploads.sweep(lambda key_id: True)
    assert len(staged(proxy)) == 2
    uploads.sweep(lambda key_id: False)
    assert not staged(proxy)
