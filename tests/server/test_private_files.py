"""Whatever the umask, other users of the machine cannot reach what the server and the commands write."""

import os
import sqlite3
import stat
import sys
from contextlib import closing
from pathlib import Path

import pytest
from tests.backup.conftest import FIXTURE
from tests.support.server import Server

from wingbeat.backup.restore import restore_to
from wingbeat.common.privacy import OpenToOthers, close_to_others
from wingbeat.database import open_database
from wingbeat.server.local.home import close_folders
from wingbeat.settings.model import SettingsError, load_settings

PROGRAM = """
import pathlib

import flyte
from flyte.io import File

env = flyte.TaskEnvironment("payroll")


@env.task
async def main() -> File:
    pathlib.Path("salaries.csv").write_text("ada,1")
    return await File.from_local("salaries.csv")
"""
BUILD = """
import asyncio, os, pathlib, sys, tempfile
import flyte, flyte.remote
flyte.init()
from flyte._internal.imagebuild import remote_builder

async def upload(path):
    top = pathlib.Path(tempfile.gettempdir())
    print(path.name, *{oct(each.stat().st_mode & 0o777) for each in top.iterdir()})
    if sys.argv[1] == "fails":
        raise ConnectionError
    return "", path.name

flyte.remote.upload_file.aio = upload
image = flyte.Image.from_debian_base().with_source_file(pathlib.Path("train.py").absolute()).with_commands(["true"])
if sys.argv[1] == "pixi":
    image = flyte.Image.from_pixi_script("train.py", name="train")
asyncio.run(remote_builder._validate_configuration(image))
"""


def mode(path):
    return stat.S_IMODE(path.stat().st_mode)


def open_to_others(top):
    """A path inside a closed folder is out of reach, whatever its own mode."""
    return [path for path in top.iterdir() if mode(path) & 0o007]


@pytest.fixture
def no_umask():
    before = os.umask(0)
    yield
    os.umask(before)


@pytest.fixture
def reachable(monkeypatch, tmp_path):
    """As if others could enter the test's folder."""
    real = Path.stat

    def with_open_parents(path, **options):
        found = real(path, **options)
        return os.stat_result((found.st_mode | 0o001, *found[1:])) if tmp_path.is_relative_to(path) else found

    monkeypatch.setattr(Path, "stat", with_open_parents)


@pytest.mark.real_start
def test_a_server_and_its_commands_leave_nothing_open(tmp_path, starts_processes):
    outside, temporary, project = (tmp_path / name for name in ("outside", "tmp", "project"))
    for folder in (outside / "storage", temporary, project):
        folder.mkdir(parents=True)
    (outside / "storage").chmod(0o777)
    (project / "payroll.py").write_text(PROGRAM)
    options = ("--storage", str(outside / "storage"), "--database", str(outside / "runs.db"))
    server = Server(outside / "new/data", tmp_path / "home", "--auth", "--isolation", "host", *options)
    server.env |= {"TMPDIR": str(temporary), "PYTHONDONTWRITEBYTECODE": "1"}

    def wingbeat(*arguments):
        command = ("sh", "-c", 'umask 0; exec wingbeat "$@"', "sh", *arguments)
        server.run(*command, cwd=project, WINGBEAT_DATA_DIR=str(server.data))

    try:
        wingbeat("up", "--detach", "--apps-port", str(server.port + 1), *server.options)
        wingbeat("init")
        wingbeat("run", "payroll.py", "main")
        wingbeat("users", "add", "ada", "--folder", outside / "logins/ada")
        wingbeat("backup", outside / "backup.tar.gz", *options)
        wingbeat("manifests", "--image=x", "--storage=s3://a/b", "--endpoint=http://c", f"--folder={outside}/manifests")
        assert list(outside.rglob("salaries.csv")) and (outside / "runs.db-wal").exists()
        assert open_to_others(outside) + open_to_others(outside / "manifests") == []
        assert open_to_others(server.home) + open_to_others(temporary) == []
        assert open_to_others(project) == [project / "payroll.py"]
    finally:
        server.stop()


async def test_an_existing_database_and_its_copies_are_closed(tmp_path, no_umask):
    path = tmp_path / "runs[1].db"
    await (await open_database(path)).close()
    assert mode(path) == 0o600
    path.chmod(0o644)
    Path(f"{path}.before-0002").touch(0o644)
    with closing(sqlite3.connect(path)) as reader:
        reader.execute("SELECT * FROM projects")
        await (await open_database(path)).close()
        found = {each.name.removeprefix(path.name): mode(each) for each in tmp_path.iterdir()}
    assert found == dict.fromkeys(("", "-wal", "-shm", ".before-0002"), 0o600)


@pytest.mark.parametrize(("before", "after"), [(0o755, 0o700), (0o2775, 0o2700), (0o750, 0o750), (0o700, 0o700)])
@pytest.mark.parametrize("setting", ["storage", "slurm_folder"])
def test_only_a_folder_that_was_closed_to_others_keeps_its_group(tmp_path, setting, before, after):
    (folder := tmp_path / "folder").mkdir()
    (folder / "storage").mkdir()
    folder.chmod(before)
    (tmp_path / "link").symlink_to(folder)
    close_folders(load_settings({"data_dir": tmp_path / "data", setting: str(tmp_path / "link")}))
    assert mode(folder) == after


def test_a_restore_closes_an_existing_storage_folder(tmp_path, no_umask):
    (tmp_path / "storage").mkdir()
    restore_to(FIXTURE, tmp_path / "data", storage=tmp_path / "storage")
    assert open_to_others(tmp_path) == []


def test_a_folder_like_tmp_is_refused_and_left_as_it_is(tmp_path, reachable):
    (folder := tmp_path / "scratch").mkdir()
    folder.chmod(0o1777)
    with pytest.raises(SettingsError, match=f"storage: {folder} is open to all users.*chmod o= {folder}"):
        close_folders(load_settings({"data_dir": tmp_path / "data", "storage": str(folder)}))
    assert mode(folder) == 0o1777


def test_another_users_folder_is_refused(tmp_path, reachable, monkeypatch, no_umask):
    (folder := tmp_path / "theirs").mkdir()
    monkeypatch.setattr(os, "geteuid", lambda: folder.stat().st_uid + 1)
    with pytest.raises(OpenToOthers, match="other users own it"):
        close_to_others(folder)
    assert mode(folder) == 0o777


def test_a_file_system_without_modes_is_refused_unless_a_parent_is_closed(tmp_path, reachable, monkeypatch, no_umask):
    (folder := tmp_path / "media/disk").mkdir(parents=True)
    monkeypatch.setattr(Path, "chmod", lambda path, mode: None)
    with pytest.raises(OpenToOthers, match="umask=077"):
        close_to_others(folder)
    os.chmod(folder.parent, 0o750)  # noqa: PTH101 (the other is replaced)
    close_to_others(folder)


@pytest.mark.parametrize("case", ["succeeds", "fails", "pixi"])
def test_an_image_build_uses_a_private_folder_and_removes_it(tmp_path, starts_processes, case):
    (temporary := tmp_path / "tmp").mkdir()
    (tmp_path / "train.py").write_text('# /// script\n# dependencies = ["tabulate"]\n# ///\n')
    client = Server(tmp_path / "data", tmp_path / "home")
    done = client.run(sys.executable, "-c", BUILD, case, cwd=tmp_path, check=case != "fails", TMPDIR=str(temporary))
    assert "spec.pb 0o700" in done.out.splitlines(), done.text
    assert list(temporary.iterdir()) == []
