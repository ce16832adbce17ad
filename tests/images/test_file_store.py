"""Environments share each file through the store, and nothing that happens to one build damages another environment."""

from __future__ import annotations

import concurrent.futures
import datetime as dt
import errno
import os
import random
import shutil
import signal
import subprocess
import sys
import threading
import zipfile
from pathlib import Path

import msgspec
import pytest
from flyteidl2.imagebuilder.definition_pb2 import Env, Layer, PoetryProject, UVProject
from images_support import Builds, commands, installed, pip, run, spec, until, wheel

from wingbeat.images import copy_on_write, protection, running
from wingbeat.images.failures import BuildFailed
from wingbeat.images.file_store import FileStore
from wingbeat.images.isolation import StepIsolation
from wingbeat.images.store import READY
from wingbeat.images.trees import writable

pytestmark = pytest.mark.slow

MIB = 1 << 20
NOW = dt.timedelta(0)
needs_bubblewrap = pytest.mark.needs("bubblewrap")


@pytest.fixture(scope="module")
def index(tmp_path_factory):
    """`heavy` has 8 MiB of data, a script and a subpackage. The others are tiny."""
    folder = tmp_path_factory.mktemp("index")
    with zipfile.ZipFile(wheel(folder, "heavy", "1.0"), "a") as archive:
        archive.writestr("heavy_data/weights.bin", random.Random(1).randbytes(8 * MIB))
        archive.writestr("heavy_data/old/module.py", "OLD = True")
        archive.writestr("heavy-1.0.data/scripts/weigh.py", "#!python\nprint('weighed')")
    for name in ("wren", "finch", "robin", "swift"):
        wheel(folder, name, "1.0")
    wheel(folder, "wren", "2.0")
    return folder


@pytest.fixture
def fresh(tmp_path):
    return Builds(tmp_path / "images")


def weights(environment):
    return installed(environment, "heavy_data/weights.bin")


def du(*folders):
    said = subprocess.run(["du", "-scB1", *folders], capture_output=True, text=True, check=True).stdout
    return int(said.split()[-2])


@pytest.fixture(scope="module")
def caches(tmp_path_factory):
    return tmp_path_factory.mktemp("caches")


@pytest.fixture(scope="module")
def sandboxed(tmp_path_factory):
    return Builds(tmp_path_factory.mktemp("sandboxed"))


@pytest.fixture(params=["host", pytest.param("sandbox", marks=needs_bubblewrap)])
def build(request, builds, sandboxed, index, caches):
    def build(*layers, project="birds"):
        if request.param == "host":
            return builds.build(spec(*layers))
        isolation = StepIsolation(caches=caches, project=project, configuration=(index, Path("/etc/ssl")))
        return sandboxed.build(spec(*layers), options={"isolation": isolation})

    build.builds = builds if request.param == "host" else sandboxed
    return build


def test_an_edited_package_list_stores_only_the_new_package(build, index):
    first = build(pip(index, "heavy"))
    before = du(build.builds.store.root)
    second = build(pip(index, "heavy", "finch"))
    assert weights(second).samefile(weights(first)) and not weights(second).is_symlink()
    assert du(build.builds.store.root) - before < 6 * MIB, "folders only"
    assert run(second, "import heavy, finch; print('fine')") == "fine"
    assert subprocess.check_output([Path(second.interpreter).with_name("weigh.py")]) == b"weighed\n"


@pytest.mark.parametrize("extra", ["--no-cache-dir", "--link-mode=copy", "--link-mode=symlink", "--compile-bytecode"])
def test_files_are_shared_however_uv_installs_them(build, index, extra):
    assert weights(build(pip(index, "heavy", extra=extra))).samefile(weights(build(pip(index, "heavy"))))


@needs_bubblewrap
def test_isolated_projects_share_no_file_of_their_images(sandboxed, index, caches):
    def build(project, **environ):
        isolation = StepIsolation(caches=caches, project=project, configuration=(index,))
        return sandboxed.build(spec(pip(index, "heavy")), options={"isolation": isolation}, **environ)

    assert not weights(build("birds")).samefile(weights(build("bees", UV_NO_CACHE="1")))


@needs_bubblewrap
@pytest.mark.parametrize(
    ("kind", "project", "module"),
    [
        ("uv", Layer(uv_project=UVProject(pyproject=".")), "nestlings"),
        ("poetry", Layer(poetry_project=PoetryProject(pyproject=".", poetry_lock="poetry.lock")), "fledglings"),
    ],
    ids=["uv", "poetry"],
)
def test_a_project_that_is_built_in_a_sandbox_keeps_no_link_to_the_cache(
    sandboxed, caches, tmp_path, kind, project, module
):
    shutil.copytree(Path(__file__).with_name("projects") / kind, tmp_path, dirs_exist_ok=True)
    made = sandboxed.build(spec(project), tmp_path, options={"isolation": StepIsolation(caches=caches)})
    assert run(made, f"import {module}, tabulate; print('fine')") == "fine"
    assert not [path for path in installed(made, "").rglob("*") if path.is_symlink()]


def test_the_users_uv_cache_is_neither_changed_nor_needed_afterwards(builds, index, tmp_path):
    builds.build(spec())
    made = builds.build(spec(pip(index, "heavy", "robin")), UV_CACHE_DIR=str(tmp_path))
    (cached,) = tmp_path.rglob("weights.bin")
    assert cached.stat().st_nlink == 1 and cached.stat().st_mode & 0o200
    assert not weights(made).stat().st_mode & 0o222
    cached.write_bytes(b"changed")
    assert weights(made).stat().st_size == 8 * MIB


@needs_bubblewrap
@pytest.mark.parametrize("overlay", [True, False], ids=["overlay", "copy"])
def test_a_command_changes_only_its_own_image(build, index, monkeypatch, overlay):
    if not overlay:
        monkeypatch.setattr(copy_on_write, "overlay_problem", lambda work: "this disk has none")
    packages = pip(index, "heavy", "wren==1.0", "swift")
    parent = build(packages)
    edited = build(
        packages,
        commands(
            "cd /opt/venv/lib/*/site-packages && echo 'VERSION = 7' >> heavy.py && chmod 700 swift.py",
            "cd /opt/venv/lib/*/site-packages/heavy_data && rm -r old && mkdir old && touch old/new.py",
            "uv pip uninstall wren && yes | head -1",
            f"echo {overlay} > ~/mode",
        ),
    )
    assert ("copying the environment" in build.builds.log) != overlay
    assert run(edited, "import heavy; print(heavy.VERSION)") == "7"
    assert [path.name for path in installed(edited, "heavy_data/old").glob("*.py")] == ["new.py"]
    assert not installed(edited, "wren.py").exists()
    assert weights(edited).samefile(weights(parent))
    for untouched in (parent, build(pip(index, "heavy", "wren==1.0", "swift", "robin"))):
        assert run(untouched, "import heavy, wren, heavy_data.old.module; print(heavy.VERSION)") == "1.0"
        assert installed(untouched, "swift.py").stat().st_mode & 0o044


@needs_bubblewrap
def test_a_large_download_is_stored_once_although_its_command_runs_again(build, index):
    download = commands('python -c \'import random; open("model", "wb").write(random.Random(2).randbytes(2 << 20))\'')
    made = [build(pip(index, name), download) for name in ("finch", "robin")]
    first, second = (Path(each.interpreter).parents[1] / "tree/root/model" for each in made)
    assert first.samefile(second)


def test_a_stored_file_that_was_edited_is_not_used_again(fresh, index):
    first = fresh.build(spec(pip(index, "wren==1.0")))
    (module := installed(first, "wren.py")).chmod(0o644)
    module.write_text("VERSION = '6.6'\n")
    module.chmod(0o444)
    assert run(fresh.build(spec(pip(index, "wren==1.0", "finch"))), "import wren; print(wren.VERSION)") == "1.0"


def add(store, directory, content, *, link=False, within=None):
    """An environment with one file, as uv leaves it."""
    (directory / "lib").mkdir(parents=True)
    (cached := directory.with_suffix(".cached")).write_bytes(content)
    (os.symlink if link else os.link)(cached, directory / "lib/file")
    store.add(directory, protection.scan(directory, read_only=True, follow=True).new, within=within)
    return directory / "lib/file"


def test_files_that_differ_only_in_the_middle_are_not_confused(tmp_path):
    store, contents = FileStore(tmp_path / "files/a"), [bytes(MIB) + middle + bytes(MIB) for middle in (b"1", b"2")]
    files = [add(store, tmp_path / str(number), content) for number, content in enumerate(contents)]
    assert [file.read_bytes() for file in files] == contents


def test_a_link_out_of_the_cache_is_not_followed_for_a_sandbox(tmp_path):
    with pytest.raises(BuildFailed, match="outside uv's cache"):
        add(FileStore(tmp_path / "files/a"), tmp_path / "env", b"a key", link=True, within=tmp_path / "cache")


@pytest.mark.parametrize("number", [errno.EMLINK, errno.EPERM])
def test_a_file_that_cannot_be_linked_is_copied(tmp_path, monkeypatch, number):
    store = FileStore(tmp_path / "files/a")
    add(store, tmp_path / "first", b"content")
    link = os.link

    def refuse(source, target):
        if str(store.objects) in f"{source}{target}":
            raise OSError(number, os.strerror(number))
        link(source, target)

    monkeypatch.setattr(os, "link", refuse)
    assert add(store, tmp_path / "second", b"content").read_bytes() == b"content"


# -- sizes and pruning ---------------------------------------------------------------------------------------------


def test_sizes_are_what_du_reports_and_what_pruning_frees(fresh, index):
    store = fresh.store
    old, new = (fresh.build(spec(pip(index, "heavy", name))) for name in ("finch", "robin"))
    assert old.size > 8 * MIB > new.size
    # An earlier release recorded a wrong size.
    with writable(store.directory(old.digest)):
        (ready := store.directory(old.digest) / READY).unlink()
        ready.write_bytes(msgspec.json.encode(msgspec.structs.replace(old, size=1)))
    for info in store.list():
        assert info.total_size == du(store.directory(info.environment.digest))
    assert store.measure()[1].total == du(*store.root.glob("envs/*"))

    for expected in (old, new):
        for other in {old.parent, new.digest} - {expected.digest}:
            store.touch(other)
        (listed,) = (info.environment for info in store.list() if info.environment.digest == expected.digest)
        before, limit = du(store.root), store.measure()[1].total - 1
        assert store.prune(older_than=dt.timedelta(days=1), keep_bytes=limit) == [listed]
        assert before - du(store.root) == pytest.approx(listed.size, abs=MIB / 4)
        assert (listed.size > 8 * MIB) == (expected is new), "the last user of a file frees it"

    store.prune(older_than=NOW)
    assert not list(store.root.glob("files/*/*/*"))


def test_the_log_names_each_step_and_is_never_silent_for_long(fresh, index, monkeypatch):
    monkeypatch.setattr(running, "PROGRESS_SECONDS", 0)
    fresh.build(spec(pip(index, "heavy"), Layer(env=Env(env_variables={"BIRD": "wren"}))))
    steps = ["step 1 of 3", "step 2 of 3", "pip packages heavy", "of them were new", "step 3 of 3", "in the background"]
    positions = [fresh.log.rindex(text) for text in steps]
    assert positions == sorted(positions) and "  stored 1 of " in fresh.log
    running.run(["sleep", "0.5"], log=running.Log(fresh.said), limits=running.Limits(), deadline=1e18, env={})
    assert "still running after" in fresh.log


# -- faults --------------------------------------------------------------------------------------------------------

KILLED = """
import os, signal, sys
from pathlib import Path
from images_support import Builds
real, calls = getattr(os, sys.argv[2]), iter(range(int(sys.argv[3])))
def counted(*arguments, **options):
    if next(calls, None) is None:
        os.kill(os.getpid(), signal.SIGKILL)
    return real(*arguments, **options)
setattr(os, sys.argv[2], counted)
Builds(Path(sys.argv[1])).build(sys.stdin.buffer.read())
"""


def contents(environment):
    folder = Path(environment.interpreter).parents[1] / "lib"
    files = (path for path in folder.rglob("*") if path.is_file() and "__pycache__" not in path.parts)
    return {path.relative_to(folder): (hash(path.read_bytes()), path.stat().st_mode) for path in files}


def test_a_killed_build_damages_no_environment(fresh, index):
    other = fresh.build(spec(pip(index, "wren==1.0")))
    before, wanted = contents(other), spec(pip(index, "heavy", "wren==1.0"))
    # While it clones, copies a file, replaces one with a link, and write-protects folders.
    for call, count in (("link", 100), ("pread", 1), ("fchmod", 2), ("rename", 1), ("chmod", 20)):
        command = [sys.executable, "-c", KILLED, fresh.store.root, call, str(count)]
        assert subprocess.run(command, input=wanted, cwd=Path(__file__).parent).returncode == -signal.SIGKILL
        assert len(fresh.store.list(measure=False)) == 2
    made = fresh.build(wanted)
    assert weights(made).read_bytes() == random.Random(1).randbytes(8 * MIB)
    assert contents(other) == before and before.items() <= contents(made).items()


def test_builds_at_once_and_pruning_meanwhile_damage_no_environment(fresh, index):
    store, stop = fresh.store, threading.Event()
    base = fresh.build(spec())
    store.acquire(base.digest, "a-launch")

    def prune():
        while not stop.wait(0.01):
            store.prune(older_than=NOW)

    def build(name):
        while True:
            made = Builds(store.root).build(spec(pip(index, "heavy", name)))
            with store.hold(made.digest) as held:
                if held:
                    return store.acquire(made.digest, "a-launch")

    with concurrent.futures.ThreadPoolExecutor(4) as pool:
        pruning = pool.submit(prune)
        try:
            made = list(pool.map(build, ["finch", "robin", "swift"]))
        finally:
            stop.set()
        pruning.result()
    for each in made:
        assert contents(base).items() <= contents(each).items()
        assert weights(each).read_bytes() == random.Random(1).randbytes(8 * MIB)


@needs_bubblewrap
def test_a_build_survives_the_pruning_of_everything_that_it_began_with(fresh, index):
    """The command waits until the test has pruned."""
    parent = fresh.build(spec(pip(index, "heavy")))
    (signals := fresh.store.root.parent / "signals").mkdir()
    waiting = commands(f"until test -e {signals}/pruned; do sleep 0.05; done")
    with concurrent.futures.ThreadPoolExecutor() as pool:
        building = pool.submit(fresh.build, spec(pip(index, "heavy"), waiting), PIP_FIND_LINKS=str(signals))
        try:
            until(lambda: "$ until" in fresh.log)
            assert parent.digest in [each.digest for each in fresh.store.prune(older_than=NOW)]
        finally:
            (signals / "pruned").touch()
        assert run(building.result(), "import heavy, flyte; print('fine')") == "fine"
