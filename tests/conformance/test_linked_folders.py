"""An upload of a folder stores all of its data, or raises."""

import os
import socket
import subprocess
import sys
import zlib
from pathlib import Path

import pytest

from wingbeat.plugins.pod.replay import HOOKS
from wingbeat.sdk.bundle import library
from wingbeat.sdk.filesystem.trees import files_below
from wingbeat.sdk.runtime import folder_uploads

LINK = "/sub/test is a symbolic link to a folder"
BROKEN = "/sub/test is a broken symbolic link"


@pytest.mark.submits("linked_folders", "main")
def test_a_task_is_refused_a_linked_folder_and_a_broken_link_but_not_a_linked_file(outcome):
    assert outcome.phase == "SUCCEEDED", outcome.error
    (results,) = outcome.outputs
    for how in ("async", "sync", "bucket", "as client"):
        assert LINK in results[f"{how}, folder"] and BROKEN in results[f"{how}, broken"], results
        assert results[f"{how}, file"] == ("uploaded" if how == "bucket" else "11")


def test_a_client_is_refused_a_linked_folder_but_not_a_linked_file(server, tmp_path):
    data, disk = tmp_path / "data", tmp_path / "disk"
    (data / "sub").mkdir(parents=True)
    (data / "train").write_text("1")
    disk.mkdir()
    (disk / "test").write_text("10")
    (data / "sub/test").symlink_to(disk)
    arguments = ("run", "linked_folders.py", "total", "--d", str(data))
    for refused in (
        server.flyte(*arguments, check=False),
        server.run("wingbeat", "run", "--data-dir", server.data, *arguments[1:], check=False),
        server.run(sys.executable, "linked_folders.py", server.data / "flyte.yaml", data, check=False),
    ):
        assert refused.code and LINK in refused.flat, refused.text

    (data / "sub/test").unlink()
    (data / "sub/test").symlink_to(disk / "test")
    assert server.go("linked_folders", "total", "--d", str(data))["outputs"] == [11]


@pytest.mark.usefixtures("starts_processes")
def test_the_hooks_of_a_pod_refuse_a_linked_folder(tmp_path):
    (tmp_path / "hooks").write_bytes(zlib.decompress(library(HOOKS)))
    (tmp_path / "data/sub").mkdir(parents=True)
    (tmp_path / "data/sub/test").symlink_to(tmp_path)
    program = """
import asyncio, sys, flyte.storage
sys.modules["wingbeat"] = None
exec(open("hooks").read(), {})
sys.modules["_wingbeat.sdk.replay.hooks"].install()
asyncio.run(flyte.storage.put("data", "memory://bucket/data", recursive=True))
"""
    done = subprocess.run([sys.executable, "-c", program], cwd=tmp_path, capture_output=True, text=True)
    assert done.returncode and LINK in done.stdout + done.stderr, done.stderr


def bind(path):
    with socket.socket(socket.AF_UNIX) as listener:
        listener.bind(str(path))


@pytest.mark.parametrize(
    ("create", "problem"),
    [
        (lambda path: path.symlink_to("."), "is a symbolic link to a folder"),
        (lambda path: path.symlink_to(path), "is a broken symbolic link"),
        (lambda path: path.symlink_to("/dev/null"), "is a pipe, socket or device"),
        (os.mkfifo, "is a pipe, socket or device"),
        (bind, "is a pipe, socket or device"),
    ],
    ids=["cycle", "loop", "device", "pipe", "socket"],
)
def test_no_other_entry_is_left_out(tmp_path, monkeypatch, create, problem):
    monkeypatch.chdir(tmp_path)
    create(Path("entry"))
    with pytest.raises(ValueError, match=f"{tmp_path}/entry {problem}"):
        list(files_below(str(tmp_path), upload=True))


async def test_a_missing_folder_is_refused_and_a_file_is_not_uploaded_as_an_empty_folder(tmp_path):
    recursions = []

    async def original(from_path, to_path, recursive):
        recursions.append(recursive)

    put = folder_uploads._checked(original)
    with pytest.raises(FileNotFoundError, match="rows"):
        await put(tmp_path / "rows", "s3://bucket/rows", recursive=True)
    (tmp_path / "rows").touch()
    await put(tmp_path / "rows", "s3://bucket/rows", recursive=True)
    await put(tmp_path, "s3://bucket/all", recursive=True)
    assert recursions == [False, True]
