"""Everything that the server does to a task's files works on generated trees, and stays inside them."""

import os
import random
import stat
import subprocess
import threading

import pytest
from tests.task_files.programs.generator import generate

from wingbeat.backup.archive import members, verify
from wingbeat.backup.create import create_backup
from wingbeat.backup.restore import restore_to
from wingbeat.backup.tables import connect
from wingbeat.database.migrate import load
from wingbeat.images.site import disk_size
from wingbeat.machine.launch.copying import copy_tree
from wingbeat.sdk.filesystem import trees, walker
from wingbeat.sdk.filesystem.removal import remove_tree
from wingbeat.settings.model import Settings
from wingbeat.storage import OutsideStorage
from wingbeat.storage.folder import FolderStorage
from wingbeat.storage.readonly import set_tree_writable

SEEDS = pytest.mark.parametrize("seed", range(10))


@pytest.fixture
def outside(top):
    (top / "outside").mkdir(0o300)
    (top / "outside/file").touch(0o200)
    yield top / "outside"
    assert [stat.S_IMODE((top / name).stat().st_mode) for name in ("outside", "outside/file")] == [0o300, 0o200]


@pytest.fixture
def storage(top):
    return FolderStorage(top / "data/storage")


@pytest.fixture
def output(top, storage):
    (path := top / "data/storage/raw/run").mkdir(parents=True)
    return path


@pytest.fixture
def settings(top, storage):
    with connect(str(top / "data/wingbeat.db")) as tables:
        tables.session.execute("BEGIN")
        tables.migrate(load())
        tables.session.commit()
    return Settings(data_dir=top / "data")


def found_by_find(folder):
    """By path: the mode, and the entry as `generate` describes it, but a file by its size."""
    words = subprocess.check_output(["find", folder, "-mindepth", "1", "-printf", r"%P\0%y\0%m\0%s\0%l\0"]).split(b"\0")
    rows = zip(*[map(os.fsdecode, words)] * 5, strict=False)
    return {
        path: (int(mode, 8), {"f": int(size), "d": "dir", "l": f"-> {target}"}.get(kind, "special"))
        for path, kind, mode, size, target in rows
    }


def assert_copy(folder, made):
    expected = {
        path: len(what) if isinstance(what, bytes) else what for path, what in made.items() if what != "special"
    }
    assert {path: what for path, (_, what) in found_by_find(folder).items()} == expected


@SEEDS
async def test_a_tree_is_measured_and_deleted(storage, output, outside, seed):
    made = generate(output, seed, outside)
    size = sum(len(what) if isinstance(what, bytes) else len(os.fsencode(what[3:])) * ("->" in str(what)[:2])
               for what in made.values())  # fmt: skip
    assert sum(info.size for info in (await storage.stored()).values()) == size
    assert await storage.delete_prefix(str(output)) == sum(what != "dir" for what in made.values())
    assert not [*output.parent.iterdir()]


@SEEDS
def test_a_sealed_tree_is_readable_and_not_writable(output, outside, seed):
    made = generate(output, seed, outside)
    set_tree_writable(output, False)
    found = found_by_find(output)
    assert found.keys() == made.keys()
    for path, (mode, what) in found.items():
        shared = path.endswith("-twin") or f"{path}-twin" in made or f"{path[:-55]}-twin" in made
        if what == "dir" or (isinstance(what, int) and not shared):
            assert (mode & 0o222, mode & 0o400) == (0, 0o400), path
    assert remove_tree(output)


@SEEDS
def test_a_tree_is_copied(top, output, outside, seed):
    made = generate(output, seed, outside)
    copy_tree(output, top / "copy")
    assert_copy(top / "copy", made)
    assert (disk_size(top / "copy", shared=True) > 0) == any(isinstance(x, bytes) and x for x in made.values())


@SEEDS
def test_a_tree_is_backed_up_and_restored(top, settings, output, outside, seed):
    made = generate(output, seed, outside)
    create_backup(settings, top / "backup")
    files = {member.name: content.read() for member, content in members(top / "backup") if member.isfile()}
    assert all(files[f"storage/raw/run/{path}"] == what for path, what in made.items() if isinstance(what, bytes))
    restore_to(top / "backup", top / "restored")
    assert_copy(top / "restored/storage/raw/run", made)


@SEEDS
async def test_entries_that_change_meanwhile_hide_no_other_file(top, settings, storage, output, outside, seed):
    await storage.put(kept := storage.join("raw", "other", "file"), b"kept")
    done, rng = threading.Event(), random.Random(seed)

    def change():
        while not done.is_set():
            (folder := top / "making").mkdir()
            generate(folder, rng.random(), outside, depth=12)
            folder.chmod(0o700)
            folder.rename(output / "tree")
            done.wait(rng.random() / 100)
            (output / "tree").rename(top / "moved")
            (output / "tree").symlink_to(outside)
            remove_tree(top / "moved")
            (output / "tree").unlink()

    (thread := threading.Thread(target=change)).start()
    try:
        for _ in range(5):
            stored = await storage.stored()
            assert kept in stored and f"{output}/tree/file" not in stored
            create_backup(settings, top / "backup")
            assert "storage/raw/other/file" in [member.name for member, _ in members(top / "backup")]
        assert thread.is_alive()
    finally:
        done.set()
        thread.join()


@pytest.mark.parametrize("change", ["remove", "move"])
def test_the_walk_continues_after_the_folders_that_it_is_in_are_gone(top, change):
    for name in "abc":
        (top / "tree" / name / "x/y/z").mkdir(parents=True)
    (top / "elsewhere/secret").mkdir(parents=True)
    seen = []
    for folder in walker.walk(top / "tree", on_error=walker.raise_errors):
        seen.append(folder.path)
        if len(seen) == 4:
            (top / "tree" / seen[1]).rename(top / "elsewhere/moved")
            assert change == "move" or remove_tree(top / "elsewhere/moved")
    others = {f"{name}/{below}" for name in set("abc") - {seen[1][0]} for below in ("", "x/", "x/y/", "x/y/z/")}
    assert {path for path in seen if not path.startswith(seen[1])} == {"", *others}


def test_the_walk_reports_a_folder_to_which_it_cannot_return(top, monkeypatch):
    for name in "ab":
        (top / "tree/parent" / name).mkdir(parents=True)
    real, reported = os.open, []

    def fail(name, *args, **options):
        if name in ("..", "parent"):
            raise OSError(5, "Input/output error")
        return real(name, *args, **options)

    with monkeypatch.context() as patch:
        for folder in walker.walk(top / "tree", on_error=lambda path, _: reported.append(path)):
            if folder.path.count("/") == 2:
                patch.setattr(os, "open", fail)
    assert reported == ["parent"]


def test_a_backup_names_the_file_that_it_cannot_read_and_holds_the_others(top, settings, output, monkeypatch):
    for name in ("a", "foreign", "z"):
        (output / name).touch()
    real, skipped = os.open, []

    def refuse(name, *args, **options):
        if name == "foreign":
            raise PermissionError(13, "Permission denied")
        return real(name, *args, **options)

    monkeypatch.setattr(os, "open", refuse)
    with pytest.raises(PermissionError, match="raw/run/foreign"):
        create_backup(settings, top / "backup")
    create_backup(settings, top / "backup", on_unreadable=lambda path, _: skipped.append(path))
    assert skipped == [str(output / "foreign")]
    names = {member.name for member, _ in members(top / "backup")}
    assert {"storage/raw/run/a", "storage/raw/run/z"} <= names and "storage/raw/run/foreign" not in names


def test_a_backup_follows_the_operators_links_but_not_in_a_circle(top, settings):
    (top / "disk").mkdir()
    (top / "disk/a.log").write_text("line")
    (top / "disk/back").symlink_to(top / "data")
    (top / "data/logs").symlink_to(top / "disk")
    (top / "data/key").symlink_to(top / "disk/a.log")
    create_backup(settings, top / "backup")
    found = {member.name: content.read() for member, content in members(top / "backup") if member.name[:5] == "data/"}
    assert found == {"data/logs/a.log": b"line", "data/logs": b"", "data/key": b"line"}


async def test_a_long_chain_of_links_is_refused(storage, output):
    for number in range(2000):
        (output / str(number)).symlink_to(str(number + 1))
    with pytest.raises(OutsideStorage, match="too many symbolic links"):
        await storage.get(str(output / "0"))


@pytest.mark.parametrize("end", [b"", b"end"])
def test_a_sparse_file_is_restored_sparse(top, settings, output, end):
    with open(output / "sparse", "wb") as file:
        file.write(b"start")
        file.truncate(file.seek(20 << 20))
        file.write(end)
    create_backup(settings, top / "backup")
    assert verify(top / "backup")[1] < 2 << 20
    restore_to(top / "backup", top / "restored")
    restored = top / "restored/storage/raw/run/sparse"
    assert restored.read_bytes() == (output / "sparse").read_bytes() and restored.stat().st_blocks * 512 < 2 << 20


def test_a_task_downloads_a_deep_folder(top, output):
    subprocess.run(["mkdir", "-p", deep := output / ("d/" * 1100)], check=True)
    (deep / "file").write_text("x")
    assert trees.has_files(str(output))
    trees.copy_folder(str(output), str(top / "copy"))
    assert list(trees.files_below(str(top / "copy"))) == ["d/" * 1100 + "file"]
