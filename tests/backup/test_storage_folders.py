"""Backups of a Slurm server, whose storage is outside its data folder, and backups without the storage."""

import shutil
import sqlite3
from contextlib import closing

import pytest
from tests.backup.conftest import FIXTURE
from tests.backup.test_commands import repacked, through_a_link

from wingbeat.backup import BackupError, create
from wingbeat.backup.archive import members
from wingbeat.backup.create import create_backup
from wingbeat.backup.restore import restore_to
from wingbeat.common import backup_lock
from wingbeat.images import EnvironmentStore
from wingbeat.server.local.folder import RESTORED_RECIPES
from wingbeat.server.local.images import return_recipes
from wingbeat.settings.model import load_settings


def files(folder):
    return {str(path.relative_to(folder)): path.read_bytes() for path in folder.rglob("*") if path.is_file()}


def settings_of(data):
    settings = load_settings({"data_dir": data})
    settings.check_slurm()
    return settings


def recorded_storage(data):
    with closing(sqlite3.connect(data / "wingbeat.db")) as database:
        (base,) = {uri.partition("/runs/")[0] for (uri,) in database.execute("SELECT run_output_base FROM actions")}
    return base


@pytest.fixture
def slurm(tmp_path):
    restore_to(FIXTURE, tmp_path / "data", storage=tmp_path / "shared/storage")
    (tmp_path / "data/wingbeat.yaml").write_text(f"slurm_folder: {tmp_path}/shared")
    return settings_of(tmp_path / "data")


def test_no_prune_can_start_while_a_backup_copies_the_files(slurm, tmp_path, monkeypatch):
    add_files, refusals = create._add_files, []

    def add_files_beside_a_prune(*arguments):
        with pytest.raises(BlockingIOError) as refusal, backup_lock.for_prune(slurm.data_dir):
            pass
        refusals.append(refusal)
        add_files(*arguments)

    monkeypatch.setattr(create, "_add_files", add_files_beside_a_prune)
    create_backup(slurm, tmp_path / "backup")
    with backup_lock.for_prune(slurm.data_dir):
        assert len(refusals) == 1


@pytest.mark.parametrize("lost", ["nothing", "runs", "all"])
def test_the_storage_of_a_slurm_server_stays_in_or_returns_to_its_folder(slurm, tmp_path, lost):
    storage = slurm.storage_folder
    create_backup(slurm, tmp_path / "backup")
    before = files(storage)
    if lost == "all":
        storage.parent.rename(tmp_path / "gone")
    else:
        (storage / (name := min(name for name in before if name.startswith("runs/")))).write_bytes(b"newer")
        if lost == "runs":
            shutil.rmtree(storage / "runs")
        else:
            before[name] = b"newer"
    restore_to(tmp_path / "backup", tmp_path / "new")
    assert settings_of(tmp_path / "new").storage_uri == recorded_storage(tmp_path / "new") == str(storage)
    assert files(storage) == before and not (tmp_path / "new/storage").exists()


@pytest.mark.parametrize("known_from", ["its settings", "the new settings"])
def test_so_does_that_in_a_backup_of_an_earlier_release(slurm, tmp_path, known_from):
    if known_from == "the new settings":
        (slurm.data_dir / "wingbeat.yaml").unlink()
    create_backup(slurm, tmp_path / "backup")
    old = repacked(source=tmp_path / "backup", edit=lambda name, content: content.replace(b',"slurm":true', b""))
    (tmp_path / "backup").write_bytes(old)
    restored = restore_to(tmp_path / "backup", tmp_path / "new", slurm=known_from == "the new settings")
    assert (restored.manifest.slurm, restored.storage) == (None, slurm.storage_uri)


def test_the_recipes_of_images_return_to_a_purged_folder(slurm, tmp_path):
    store, kept, lost = EnvironmentStore(slurm.images_folder), "a" * 24, "b" * 24
    for digest in (kept, lost):
        store.save_recipe(digest, b"spec", None)
        store.lockfile_path(digest).write_text("first build")
        store.set_name(f"flyte:{digest}", digest)
    create_backup(slurm, tmp_path / "backup", with_storage=False)
    store.lockfile_path(kept).write_text("forced build")
    before = files(store.root)
    for path in ("names", f"recipes/{lost}"):
        shutil.rmtree(store.root / path)
    restore_to(tmp_path / "backup", tmp_path / "new")
    create_backup(settings_of(tmp_path / "new"), tmp_path / "before-its-start", with_storage=False)
    restore_to(tmp_path / "before-its-start", tmp_path / "newer")
    return_recipes(tmp_path / "newer" / RESTORED_RECIPES, EnvironmentStore(store.root))
    assert files(store.root) == before and not (tmp_path / "newer" / RESTORED_RECIPES).exists()


def test_a_copy_gets_a_storage_of_its_own_only_in_an_empty_folder(slurm, tmp_path):
    create_backup(slurm, tmp_path / "backup")
    for storage, message in (("shared", "is not empty"), ("new/inside", "overlaps")):
        with pytest.raises(BackupError, match=message):
            restore_to(tmp_path / "backup", tmp_path / "new", storage=tmp_path / storage)
    restore_to(tmp_path / "backup", tmp_path / "new", storage=(copy := tmp_path / "copy"))
    assert settings_of(tmp_path / "new").storage_uri == recorded_storage(tmp_path / "new") == str(copy)
    assert files(copy).keys() == files(slurm.storage_folder).keys()
    assert not any(slurm.storage_uri.encode() in content for content in files(copy).values())


def test_a_failed_restore_leaves_a_new_storage_folder_empty(tmp_path):
    (tmp_path / "bad").write_bytes(through_a_link())
    with pytest.raises(BackupError, match="behind a link"):
        restore_to(tmp_path / "bad", tmp_path / "data", storage=tmp_path / "storage")
    assert sorted(path.name for path in tmp_path.rglob("*")) == ["bad", "storage"]


def test_a_backup_without_the_storage_keeps_pointing_at_it(slurm, tmp_path):
    create_backup(slurm, tmp_path / "backup", with_storage=False)
    assert not [member for member, _ in members(tmp_path / "backup") if member.name.startswith("storage/")]
    with pytest.raises(BackupError, match="must stay at"):
        restore_to(tmp_path / "backup", tmp_path / "new", storage=tmp_path / "copy")
    restore_to(tmp_path / "backup", tmp_path / "new")
    assert settings_of(tmp_path / "new").storage_uri == recorded_storage(tmp_path / "new") == slurm.storage_uri


@pytest.fixture
def without_storage(cli, tmp_path):
    """A backup without the storage, whose data folder has been moved to `old`."""
    restore_to(FIXTURE, cli.data)
    assert "are not included" in cli("backup", tmp_path / "backup", "--without-storage").err
    cli.data.rename(tmp_path / "old")
    return tmp_path / "backup"


@pytest.mark.parametrize("empty_folder", [False, True], ids=["absent", "empty"])
def test_a_restore_is_refused_until_the_storage_that_was_left_out_is_back(cli, without_storage, tmp_path, empty_folder):
    outputs, storage = files(tmp_path / "old/storage"), cli.data / "storage"
    assert "does not include the storage" in cli("restore", "--check", without_storage).out
    if empty_folder:
        storage.mkdir(parents=True)
    refused = cli("restore", without_storage)
    assert refused.code == 1 and f"{storage} is missing or empty" in refused.err
    assert not (cli.data / "wingbeat.db").exists()
    cli.data.mkdir(exist_ok=True)
    (tmp_path / "old/storage").rename(storage)
    assert cli("restore", without_storage).code == 0
    assert files(storage) == outputs and recorded_storage(cli.data) == str(storage)


def test_the_records_can_be_restored_when_the_storage_is_lost(cli, without_storage):
    assert cli("restore", without_storage, "--without-storage").code == 0
    assert recorded_storage(cli.data) == f"{cli.data}/storage"


def test_a_whole_backup_is_not_restored_over_a_storage(cli, without_storage, tmp_path):
    shutil.copytree(tmp_path / "old/storage", cli.data / "storage")
    assert "is not empty" in cli("restore", FIXTURE).err
    assert "includes the storage" in cli("restore", FIXTURE, "--without-storage", "--data-dir", tmp_path / "new").err


def test_a_storage_deeper_in_the_data_folder_stays_in_place(tmp_path):
    data, storage = tmp_path / "data", tmp_path / "data/disk/storage"
    restore_to(FIXTURE, data)
    storage.parent.mkdir()
    (data / "storage").rename(storage)
    (data / "disk/notes").write_text("kept")
    outputs = files(storage)
    create_backup(load_settings({"data_dir": data, "storage": str(storage)}), tmp_path / "backup", with_storage=False)
    data.rename(tmp_path / "old")
    shutil.copytree(tmp_path / "old/disk/storage", storage)
    restore_to(tmp_path / "backup", data)
    assert files(storage) == outputs and (data / "disk/notes").read_text() == "kept"
