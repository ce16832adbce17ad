import os
import secrets
import subprocess
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest
from tests.storage import azurite_server, buckets, s3_server

from wingbeat.storage import Storage, open_storage


@pytest.fixture
def small_disk(tmp_path: Path) -> Iterator[Path]:
    """A file system of 2 MiB of its own."""
    if os.geteuid() != 0:
        pytest.skip("mounting needs root")
    place = tmp_path / "disk"
    place.mkdir()
    mount = subprocess.run(["mount", "-t", "tmpfs", "-o", "size=2m", "tmpfs", str(place)], capture_output=True)
    if mount.returncode:
        pytest.skip(f"no mounts here: {mount.stderr.decode()}")
    yield place
    subprocess.run(["umount", "-l", str(place)], check=True)


@pytest.fixture(scope="session")
def s3(tmp_path_factory: pytest.TempPathFactory) -> Iterator[s3_server.S3]:
    it = s3_server.S3(tmp_path_factory.mktemp("s3"))
    it.start(s3_server.find_server())
    yield it
    it.stop()


@pytest.fixture(scope="session")
def azurite(tmp_path_factory: pytest.TempPathFactory) -> Iterator[azurite_server.Azurite]:
    it = azurite_server.Azurite(tmp_path_factory.mktemp("azurite"))
    it.start(azurite_server.find_server())
    yield it
    it.stop()


@pytest.fixture(scope="session")
def google(tmp_path_factory: pytest.TempPathFactory) -> Iterator[buckets.Bucket]:
    it = s3_server.S3(tmp_path_factory.mktemp("gs"))
    it.start(s3_server.find_server())
    yield buckets.google(it)
    it.stop()


@pytest.fixture
def scheme() -> str:
    """Selects `bucket`. Parametrize it for other stores."""
    return "s3"


@pytest.fixture
def bucket(scheme: str, request: pytest.FixtureRequest) -> buckets.Bucket:
    if scheme == "s3":
        return buckets.amazon(request.getfixturevalue("s3"))
    if scheme == "gs":
        return request.getfixturevalue("google")
    return buckets.azure(request.getfixturevalue("azurite"), scheme)


@pytest.fixture
def bucket_storage(bucket: buckets.Bucket, monkeypatch: pytest.MonkeyPatch) -> Storage:
    """Set up as a user does: by the variables of the SDK."""
    bucket.set_variables(monkeypatch)
    return open_storage(f"{bucket.uri}/unit/{secrets.token_hex(4)}")


@pytest.fixture
def wingbeat(bucket: buckets.Bucket, tmp_path: Path) -> Iterator[Callable[..., buckets.Wingbeat]]:
    started: list[buckets.Wingbeat] = []

    def start(*options: str, **variables: str) -> buckets.Wingbeat:
        it = buckets.Wingbeat(tmp_path, bucket, f"data/{secrets.token_hex(4)}")
        started.append(it)
        it.up(*options, **variables)
        return it

    yield start
    for it in started:
        it.stop()
