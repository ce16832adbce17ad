"""What counts as damage to an environment, and which launches wait for a check."""

from __future__ import annotations

import datetime as dt
import errno
import os
import sys

import pytest
from images_support import edit, record

from wingbeat.images import integrity, manifest
from wingbeat.images.store import MANIFEST, Environment, EnvironmentStore

DIGEST, PACKAGES, SOURCE = "a" * 24, "lib/python3.12/site-packages", "VERSION = 1\n"
MODULE = f"{PACKAGES}/wren.py"


@pytest.fixture
def store(tmp_path):
    return EnvironmentStore(tmp_path)


def make(store, *, has_manifest=True, layers=()):
    """With one wheel, a link, an empty folder and a name that is not UTF-8."""
    with store.build(DIGEST, lambda: None) as stage:
        folder = stage.directory
        for name in (f"{PACKAGES}/wren-1.dist-info", f"{PACKAGES}/__pycache__", "tree/empty"):
            (folder / name).mkdir(parents=True)
        (folder / MODULE).write_text(SOURCE)
        os.utime(folder / MODULE, (1000, 1000))
        (folder / PACKAGES / "wren-1.dist-info/RECORD").write_text(record({"wren.py": SOURCE}))
        (folder / "link").symlink_to(MODULE)
        if sys.platform == "linux":
            (folder / os.fsdecode(b"tree/\xff")).touch()
        if has_manifest:
            manifest.write(folder, manifest.create(folder, {}))
        created = dt.datetime.now(dt.UTC) - dt.timedelta(minutes=1)
        fields = {"interpreter": "python", "python_version": "3.12.1", "sdk_version": "2", "created_at": created}
        stage.commit(Environment(digest=DIGEST, has_manifest=has_manifest, layers=layers, **fields))
    return store.get(DIGEST)


def damage(store, environment):
    return integrity.inspect(store, environment, bytecode=True).comparison.damage


@pytest.mark.parametrize(
    ("place", "change"),
    [
        (MODULE, lambda path: path.unlink()),
        (MODULE, lambda path: path.write_text("")),
        (MODULE, lambda path: path.write_text(SOURCE.replace("1", "2"))),
        (MODULE, lambda path: path.chmod(0)),
        ("link", lambda path: path.unlink()),
        ("tree/empty", lambda path: path.rmdir()),
        (MANIFEST, lambda path: edit(path, "")),
    ],
    ids=["purged", "truncated", "same size", "unreadable", "link", "folder", "manifest"],
)
def test_damage_is_named_and_the_environment_is_no_longer_offered(store, place, change):
    environment = make(store)
    change(path := store.directory(DIGEST) / place)
    assert str(path) in damage(store, environment)
    assert store.get(DIGEST) is None and str(path) in store.damage(DIGEST)
    make(store)
    assert store.damage(DIGEST) == ""


def test_a_touched_file_is_read_once_and_an_added_one_is_no_damage(store):
    environment = make(store)
    (store.directory(DIGEST) / MODULE).touch()
    (store.directory(DIGEST) / PACKAGES / "cache.bin").touch()
    first, second = (integrity.inspect(store, environment).comparison for _ in range(2))
    assert (first.damage, list(first.touched), second.touched) == ("", [MODULE.encode()], {})


def test_a_failing_file_system_is_no_damage(store, monkeypatch):
    environment = make(store)

    def stale(*arguments, **options):
        raise OSError(errno.ESTALE, "Stale file handle")

    with monkeypatch.context() as patch, pytest.raises(OSError, match="Stale"):
        patch.setattr(os, "lstat", stale)
        damage(store, environment)
    assert store.get(DIGEST)


@pytest.mark.parametrize(
    ("text", "layers", "damaged"),
    [(SOURCE, (), False), ("", (), True), (None, (), True), (None, ("commands rm wren.py",), False)],
)
def test_an_environment_of_an_earlier_release_is_checked_against_its_wheels(store, text, layers, damaged):
    environment = make(store, has_manifest=False, layers=layers)
    edit(store.directory(DIGEST) / MODULE, text)
    assert (MODULE in damage(store, environment)) == damaged
    assert (store.directory(DIGEST) / MANIFEST).exists() != damaged


def test_an_edit_that_an_earlier_release_built_is_kept(store):
    environment = make(store, has_manifest=False)
    edit(module := store.directory(DIGEST) / MODULE, "PATCHED = 1")
    os.utime(module, (2000, 2000))
    assert damage(store, environment) == ""


async def test_each_run_gets_one_check_and_lost_bytecode_is_compiled_again(store, monkeypatch):
    monkeypatch.setattr(integrity, "_REST", 0)
    environment, recompiled = make(store), []
    checks = integrity.Checks(store, recompiled.append)
    compiled = store.directory(DIGEST) / PACKAGES / "__pycache__/wren.cpython-312.pyc"
    for number, lose in enumerate([compiled.unlink, lambda: compiled.write_bytes(b"half")]):
        compiled.write_bytes(b"bytecode")
        os.utime(compiled, (1000, 1000))
        assert await checks.is_intact(environment, f"before {number}") and len(recompiled) == number
        lose()
        assert await checks.is_intact(environment, f"after {number}") and len(recompiled) == number + 1
        assert not compiled.exists()
    (store.directory(DIGEST) / MODULE).unlink()
    assert await checks.is_intact(environment, "after 1")
    assert not await checks.is_intact(environment, "another")
