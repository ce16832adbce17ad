"""The job folder, without a cluster."""

import json
import shutil

import pytest

from wingbeat.slurm.files import JobFiles


@pytest.mark.parametrize("damage", ["deleted", "truncated", "folder deleted"])
def test_the_servers_file_is_recreated(tmp_path, damage):
    (shared := tmp_path / "shared").mkdir()
    files = JobFiles(shared, "abc")
    files.announce({"port": 1})
    path = files.folder / "server.json"
    {
        "deleted": path.unlink,
        "truncated": lambda: path.write_text("{"),
        "folder deleted": lambda: shutil.rmtree(shared),
    }[damage]()
    files.repair()
    assert json.loads(path.read_text()) == {"port": 1}
    assert (path.stat().st_mode & 0o777, files.folder.stat().st_mode & 0o777) == (0o600, 0o700)


@pytest.mark.parametrize("existing", [None, 0o2770])
def test_the_folders_are_private_and_keep_passing_on_the_group(tmp_path, existing):
    tmp_path.chmod(0o2770)
    if existing:
        (tmp_path / "jobs").mkdir()
        (tmp_path / "jobs").chmod(existing)
    folder = JobFiles(tmp_path, "abc").folder
    assert {each.stat().st_mode & 0o7777 for each in (folder, folder.parent)} == {0o2700}
