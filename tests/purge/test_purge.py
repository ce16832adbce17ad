"""Root ignores modes, so the stage `s3` runs these as another user. tests/slurm has the job folder."""

import os
import shutil

import pytest
from tests.storage.buckets import amazon
from tests.storage.s3_server import BUCKET, S3, find_server
from tests.support.server import Server

from wingbeat.storage import open_storage

from .rounds import IMAGED, PROGRAMS, SEEDS, WORDS, Folder, Prefix, Purge

pytestmark = [pytest.mark.slow, pytest.mark.timeout(900), pytest.mark.parametrize("seed", SEEDS)]
ROUNDS, SHARE = 6, 0.1


@pytest.fixture
def server(tmp_path, starts_processes):
    server = Server(tmp_path / "data", tmp_path / "home", "--cpus", "4")
    server.programs = shutil.copytree(PROGRAMS, tmp_path / "project")
    yield server
    server.stop()


@pytest.fixture
def s3(tmp_path):
    """Another user cannot read root's tool cache, so the stage passes a copy of MinIO."""
    server = S3(tmp_path)
    server.start(os.environ.get("PURGE_MINIO") or find_server())
    yield server
    server.stop()


def test_runs_are_right_or_name_the_file_after_a_purge_of_the_storage_folder(server, seed):
    server.up()
    purge = Purge(server, seed)
    purge.harvest(ROUNDS, lambda: purge.damage(Folder(server.data / "storage"), SHARE))
    assert "cached outputs are incomplete" in server.log()


@pytest.mark.s3
def test_runs_are_right_or_name_the_file_after_a_purge_of_the_bucket(s3, server, seed, monkeypatch):
    amazon(s3).set_variables(monkeypatch)
    server.env |= s3.variables | {"AWS_METADATA_ENDPOINT": "http://127.0.0.1:9"}
    server.up("--storage", uri := f"s3://{BUCKET}/purged")
    purge = Purge(server, seed)
    purge.harvest(ROUNDS, lambda: purge.damage(Prefix(open_storage(uri).store), SHARE))
    assert "cached outputs are incomplete" in server.log()


def test_runs_are_right_or_name_the_file_after_a_purge_of_the_images(server, seed):
    server.up()
    purge, images = Purge(server, seed), server.data / "images"
    assert purge.run("run", *IMAGED, expected=WORDS)
    for pattern, share in (("envs/**/humanize/**/*.py*", 0.3), ("**/*", 0.002), ("**/*", 0.02)):
        purge.damage(Folder(images, pattern), share)
        purge.run("run", *IMAGED, expected=WORDS)
