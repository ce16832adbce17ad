"""Storage in a real S3 server on loopback, with signatures: the storage itself, and the `flyte` CLI end to end."""

from __future__ import annotations

import asyncio
import datetime as dt
import json
import os
import pathlib
import re
import secrets
import subprocess
import sys
import threading
from collections.abc import Callable, Iterator

import httpx
import pytest
from tests.support.result import run_name
from tests.support.server import Server

from wingbeat.storage import (
    DataServer,
    ObjectMissing,
    OutsideStorage,
    Signer,
    Storage,
    StorageUnusable,
    open_storage,
    task_variables,
    transfer,
)
from wingbeat.storage.objects import MARKER
from wingbeat.storage.server import DataHTTPServer

sys.path.insert(0, str(pathlib.Path(__file__).parent))

from s3_server import BUCKET, S3, find_server

# The first one of them may have to install the server.
pytestmark = [pytest.mark.s3, pytest.mark.timeout(900)]

HERE = pathlib.Path(__file__).parent
SUCCEEDED = "SUCCEEDED"
CACHE_HIT, CACHE_POPULATED = 2, 3


@pytest.fixture(scope="session")
def s3(tmp_path_factory: pytest.TempPathFactory) -> Iterator[S3]:
    it = S3(tmp_path_factory.mktemp("s3"))
    it.start(find_server())
    yield it
    it.stop()


def set_variables(s3: S3, monkeypatch: pytest.MonkeyPatch) -> None:
    for name in [n for n in os.environ if "AWS_" in n]:
        monkeypatch.delenv(name)
    for name, value in s3.variables.items():
        monkeypatch.setenv(name, value)


@pytest.fixture
def storage(s3: S3, monkeypatch: pytest.MonkeyPatch) -> Storage:
    """Set up as a user does: by the variables of the SDK."""
    set_variables(s3, monkeypatch)
    return open_storage(f"s3://{BUCKET}/unit/{secrets.token_hex(4)}")


# -- the storage -----------------------------------------------------------------------------------------------------


async def test_objects_are_put_read_copied_listed_and_deleted(storage: Storage) -> None:
    uri, twin = storage.join("runs", "r1/a0", "inputs.pb"), storage.join("runs", "r2/inputs.pb")
    await storage.put(uri, b"first")
    await storage.put(uri, b"second")
    await storage.copy(uri, twin)
    assert await storage.get(twin) == b"second"
    assert (await storage.head(uri)).size == 6
    assert await storage.list(storage.join("runs")) == [uri, twin]
    assert await storage.list(storage.join("ru")) == []
    assert await storage.delete_prefix(storage.join("runs")) == 2
    with pytest.raises(ObjectMissing, match="r1/a0"):
        await storage.get(uri)


@pytest.mark.parametrize("name", ["a b.txt", "grüße.txt", "100%.txt", "%41.txt", "a+b&c=d;e@f.txt", "#1?.txt", "日本"])
async def test_names_that_need_escapes_in_urls_are_kept_as_they_are(storage: Storage, name: str) -> None:
    uri = storage.join("uploads", name)
    await storage.put(uri, name.encode())
    assert await storage.get(uri) == name.encode()
    assert await storage.list(storage.join("uploads")) == [uri]


async def test_the_variables_of_the_cloud_do_as_well_as_those_of_the_sdk(
    s3: S3, monkeypatch: pytest.MonkeyPatch
) -> None:
    set_variables(s3, monkeypatch)
    for name in s3.variables:
        monkeypatch.delenv(name)
    monkeypatch.setenv("AWS_ENDPOINT_URL", f"http://127.0.0.1:{s3.port}")
    monkeypatch.setenv("AWS_ACCESS_KEY_ID", s3.access_key)
    monkeypatch.setenv("AWS_SECRET_ACCESS_KEY", s3.secret_key)
    await open_storage(f"s3://{BUCKET}/unit/cloud").check()
    assert s3.keys("unit/cloud") == [f"unit/cloud/{MARKER}"]


@pytest.mark.parametrize(
    ("variable", "value", "uri", "words"),
    [
        ("FLYTE_AWS_SECRET_ACCESS_KEY", "wrong", f"s3://{BUCKET}/x", "SignatureDoesNotMatch"),
        ("FLYTE_AWS_ACCESS_KEY_ID", "nobody", f"s3://{BUCKET}/x", "InvalidAccessKeyId"),
        ("AWS_REGION", "us-east-1", "s3://no-such-bucket/x", "NoSuchBucket"),
        ("FLYTE_AWS_ENDPOINT", "http://127.0.0.1:9", f"s3://{BUCKET}/x", "cannot be used: .*127.0.0.1:9"),
    ],
)
async def test_a_set_up_that_cannot_work_is_said_at_the_start(
    s3: S3, monkeypatch: pytest.MonkeyPatch, variable: str, value: str, uri: str, words: str
) -> None:
    set_variables(s3, monkeypatch)
    monkeypatch.setenv(variable, value)
    with pytest.raises(StorageUnusable, match=words) as error:
        await open_storage(uri).check()
    assert uri in str(error.value)
    assert s3.secret_key not in str(error.value)


async def test_a_range_ends_with_its_object(storage: Storage) -> None:
    await storage.put(uri := storage.join("range"), b"12345")
    assert [await storage.get_range(uri, start, 3) for start in (0, 3, 9)] == [b"123", b"45", b""]


async def test_nothing_beside_the_prefix_is_read_or_written(storage: Storage) -> None:
    for uri in (f"s3://{BUCKET}/elsewhere", f"{storage.base_uri}x/y", f"{storage.base_uri}/../y", "s3://other/x"):
        with pytest.raises(OutsideStorage):
            await storage.put(uri, b"x")


async def test_signed_urls_upload_and_download_parts_of_large_objects(storage: Storage, tmp_path: pathlib.Path) -> None:
    data = secrets.token_bytes(11 << 20)  # more than one part of an upload
    uri = storage.join("uploads", "large file.bin")
    server = DataServer(tmp_path / "transfer", storage.base_uri)
    await server.start()
    try:
        async with httpx.AsyncClient(trust_env=False, timeout=60) as client:
            up = server.signer.upload_url(uri, b"", dt.timedelta(minutes=1))
            assert (await client.put(up, content=data)).status_code == 200
            assert (await client.put(up, content=data)).status_code == 200
            assert (await client.put(up, content=b"other")).status_code == 409
            down = server.signer.download_url(uri, dt.timedelta(minutes=1))
            assert (await client.get(down)).content == data
            ranged = await client.get(down, headers={"Range": f"bytes={9 << 20}-{(9 << 20) + 4}"})
            assert (ranged.status_code, ranged.content) == (206, data[9 << 20 : (9 << 20) + 5])
    finally:
        await server.stop()
    assert await storage.get(uri) == data


# -- the CLI ---------------------------------------------------------------------------------------------------------


class Wingbeat(Server):
    """A server and the `flyte` CLI, both with the bucket's variables."""

    programs = HERE / "programs"

    def __init__(self, root: pathlib.Path, s3: S3, prefix: str) -> None:
        super().__init__(root / "data", root / "home", "--storage", f"s3://{BUCKET}/{prefix}")
        self.prefix = prefix
        self.env |= s3.variables

    def submit(self, *args: str) -> str:
        return run_name(self.flyte("run", *args))

    def read(self, run: str) -> dict:
        """What a client that starts now, with the same variables, reads of a run once it has ended."""
        text = self.run(sys.executable, "open_outputs.py", str(self.data / "flyte.yaml"), run).text
        return json.loads(text.splitlines()[-1])


@pytest.fixture
def wingbeat(s3: S3, tmp_path: pathlib.Path) -> Iterator[Callable[..., Wingbeat]]:
    started: list[Wingbeat] = []

    def start(*options: str) -> Wingbeat:
        it = Wingbeat(tmp_path, s3, f"data/{secrets.token_hex(4)}")
        started.append(it)
        it.up(*options)
        return it

    yield start
    for it in started:
        it.stop()


@pytest.fixture
def letter(tmp_path: pathlib.Path) -> tuple[str, str]:
    (tmp_path / "letter here.txt").write_text("dear reader")
    (tmp_path / "large.bin").write_bytes(bytes(12 << 20))
    return str(tmp_path / "letter here.txt"), str(tmp_path / "large.bin")


@pytest.mark.slow
def test_a_workflow_runs_on_s3_and_its_outputs_open_in_a_client(
    s3: S3, wingbeat: Callable[..., Wingbeat], letter: tuple[str, str], tmp_path: pathlib.Path
) -> None:
    server = wingbeat()
    given = ("--letter", letter[0], "--large", letter[1])
    run = server.submit("parcels.py", "main", *given)
    first = server.read(run)
    assert first["outputs"] == [
        "wrapped: dear reader",
        {"0.txt": "dear", "1.txt": "reader"},
        [0, 1, 2, 3],
        6 + 6,
        12 << 20,
    ], first
    assert "<h1>dear reader</h1>" in first["report"]
    assert first["actions"]["wrap"]["attempts"] == 2
    assert {a["phase"] for a in first["actions"].values()} == {SUCCEEDED}
    assert first["actions"]["weigh"]["cache"] == CACHE_POPULATED
    # Of an action without data frames: for those the CLI looks for nothing that could read them.
    io = re.sub(r"[\s│]+", "", server.flyte("get", "io", run, first["actions"]["sort"]["id"]).text)
    assert f"s3://{BUCKET}/{server.prefix}/uploads/" in io and f"s3://{BUCKET}/{server.prefix}/raw/" in io

    # The code comes back, and runs again as a deployed task of another server on the same data folder.
    server.flyte("get", "code", run, "--dest", str(tmp_path / "code"))
    (found,) = (tmp_path / "code").rglob("parcels.py")
    assert found.read_text() == (HERE / "programs" / "parcels.py").read_text()
    server.flyte("deploy", "parcels.py", "env")
    server.stop()
    server.up()
    second = server.read(server.submit("deployed-task", "parcels.post", "--letter", letter[0]))
    assert second["outputs"] == [{"0.txt": "dear", "1.txt": "reader"}, 6 + 6], second
    assert second["actions"]["weigh"]["cache"] == CACHE_HIT
    assert server.read(run)["outputs"] == first["outputs"]

    # Everything is below the prefix, and nothing but the server's own files is on the disk.
    assert all(key.startswith(f"{server.prefix}/") for key in s3.keys("data"))
    assert any(key.endswith("/outputs.pb") for key in s3.keys(server.prefix))
    assert not [*server.data.rglob("*.pb")] and not (server.data / "storage").exists()


def test_keys_reach_tasks_and_are_written_nowhere(s3: S3, wingbeat: Callable[..., Wingbeat]) -> None:
    server = wingbeat()
    seen = server.read(server.submit("parcels.py", "seen"))["outputs"][0]
    assert seen == {
        **s3.variables,
        "AWS_ENDPOINT_URL_S3": s3.variables["FLYTE_AWS_ENDPOINT"],
        "AWS_ACCESS_KEY_ID": s3.access_key,
        "AWS_SECRET_ACCESS_KEY": s3.secret_key,
    }
    for file in server.data.rglob("*"):
        if file.is_file() and s3.secret_key.encode() in file.read_bytes():
            pytest.fail(f"the key is in {file}")


def test_a_folder_needs_no_keys_so_its_tasks_get_none(s3: S3, wingbeat: Callable[..., Wingbeat], tmp_path) -> None:
    server = wingbeat("--storage", str(tmp_path / "folder"))
    assert server.read(server.submit("parcels.py", "seen"))["outputs"] == [{}]


def test_a_pruned_run_goes_from_the_bucket_with_its_code(s3: S3, wingbeat: Callable[..., Wingbeat]) -> None:
    server = wingbeat()
    run = server.submit("parcels.py", "seen")
    server.read(run)
    assert [key for key in s3.keys(server.prefix) if f"/{run}/" in key]
    prune = ("wingbeat", "prune", "--data-dir", str(server.data), "--older-than", "0s", "--recent-uploads")
    assert "1 run with its data and logs" in server.run(*prune, "--dry-run").text
    assert "Removed:" in server.run(*prune, "--yes").text
    # Inputs stay for an hour whatever is said: the run that they are for may be on its way.
    left = [key.removeprefix(f"{server.prefix}/") for key in s3.keys(server.prefix) if "/offloaded-inputs/" not in key]
    assert left == [MARKER]


def test_a_server_whose_keys_are_wrong_does_not_start_and_says_why(s3: S3, tmp_path: pathlib.Path) -> None:
    server = Wingbeat(tmp_path, s3, "wrong")
    server.env["FLYTE_AWS_SECRET_ACCESS_KEY"] = "wrong"
    for detach in ("--foreground", "--detach"):
        text = server.wingbeat("up", detach, *server.options, check=False).text
        assert "SignatureDoesNotMatch" in text and f"s3://{BUCKET}/wrong" in text, text
        assert "Traceback" not in text
        assert "FLYTE_AWS_ENDPOINT" in text and "wingbeat doctor" in text
    doctor = re.sub(r"\s+", " ", server.wingbeat("doctor", *server.options, check=False).text)
    assert "SignatureDoesNotMatch" in doctor


@pytest.mark.parametrize("size", [0, 100, 11 << 20])
async def test_an_old_object_can_be_uploaded_again_and_then_counts_as_new(
    storage: Storage, tmp_path: pathlib.Path, monkeypatch: pytest.MonkeyPatch, size: int
) -> None:
    data, uri = secrets.token_bytes(size), storage.join("uploads", "code.tar.gz")
    await storage.put(uri, data)
    first = (await storage.head(uri)).modified_at
    await asyncio.sleep(1.1)  # Last-Modified has whole seconds.
    monkeypatch.setattr(transfer, "STALE", 0)
    server = DataHTTPServer(("127.0.0.1", 0), storage, Signer.load(tmp_path / "key"), tmp_path, [])
    server.signer.base_url = f"http://127.0.0.1:{server.server_address[1]}"
    threading.Thread(target=server.serve_forever, daemon=True).start()
    try:
        url = server.signer.upload_url(uri, b"", dt.timedelta(minutes=1))
        response = httpx.put(url, content=data, trust_env=False, timeout=60)
    finally:
        server.shutdown()
        server.server_close()
    assert response.status_code == 200, response.text
    assert (await storage.head(uri)).modified_at > first
    assert await storage.get(uri) == data


def test_the_folder_behaves_like_the_bucket(s3: S3, storage: Storage, tmp_path: pathlib.Path) -> None:
    folder = open_storage(str(tmp_path / "storage")).base_uri
    variables = task_variables(s3.variables, {}) | {"TMPDIR": str(tmp_path)}
    command = [sys.executable, HERE / "bucket_parity.py", folder, storage.base_uri, "60"]
    done = subprocess.run(command, capture_output=True, text=True, env=os.environ | variables, cwd=tmp_path)
    assert (done.returncode, done.stdout) == (0, "no difference\n"), done.stderr


@pytest.mark.slow
@pytest.mark.needs("sandboxes")
def test_a_sandboxed_task_uses_the_servers_aws_profile_and_sees_no_other(s3: S3, tmp_path: pathlib.Path) -> None:
    server = Server(tmp_path / "data", tmp_path / "home", "--isolation=sandbox", f"--storage=s3://{BUCKET}/profile")
    (aws := server.home / ".aws").mkdir()
    (aws / "config").write_text("[profile lab]\nregion=us-east-1")
    (aws / "credentials").write_text(
        f"[lab]\naws_access_key_id={s3.access_key}\naws_secret_access_key={s3.secret_key}\n"
        "[admin]\naws_access_key_id=ADMIN\naws_secret_access_key=x"
    )
    (tmp_path / "profile_task.py").write_text(
        "import boto3, flyte\nenv = flyte.TaskEnvironment('profile')\n"
        "@env.task\ndef main() -> None:\n    assert boto3.Session().available_profiles == []\n"
    )
    endpoints = dict.fromkeys(("FLYTE_AWS_ENDPOINT", "AWS_METADATA_ENDPOINT"), s3.variables["FLYTE_AWS_ENDPOINT"])
    server.up(AWS_PROFILE="lab", AWS_CONFIG_FILE=str(aws / "config"), AWS_EC2_METADATA_DISABLED="true", **endpoints)
    try:
        run = server.start("profile_task", "main", cwd=tmp_path)
        assert server.finish(run)["phase"] == SUCCEEDED
    finally:
        server.stop()
