"""A file that was edited or purged reaches no other image, and its own image is built again."""

from __future__ import annotations

import datetime as dt
import os
import random
import shutil
import subprocess

import pytest
from flyteidl2.imagebuilder.definition_pb2 import Env, Layer
from images_support import PYTHON, commands, edit, installed, pip, run, spec, until, wheel
from uv import find_uv_bin

from wingbeat.images import integrity, trees
from wingbeat.images.builder import Builder
from wingbeat.images.failures import BuildFailed
from wingbeat.images.isolation import StepIsolation
from wingbeat.images.store import EnvironmentStore
from wingbeat.images.trees import writable

pytestmark = [pytest.mark.slow, pytest.mark.timeout(400)]
VERSION = "import wren; print(wren.VERSION)"
EDITED = "VERSION = '6.6'\n"


@pytest.fixture
def users_module(tmp_path, index):
    """`wren.py` in an environment of the user's own, which links to uv's cache in `tmp_path / "cache"`."""
    uv = [find_uv_bin(), "--quiet", "--cache-dir", tmp_path / "cache"]
    options = ["--no-index", "--find-links", index, "--link-mode=hardlink", "--target", tmp_path / "own"]
    subprocess.run([*uv, "pip", "install", "--python", PYTHON, *options, "wren"], check=True)
    return tmp_path / "own/wren.py"


@pytest.mark.parametrize("extra", ["", "--link-mode=copy"])
def test_an_edit_in_the_users_uv_cache_reaches_no_image(own_builds, index, users_module, tmp_path, extra):
    users_module.write_text(EDITED)
    made = own_builds.build(spec(pip(index, "wren", "finch", extra=extra)), UV_CACHE_DIR=str(tmp_path / "cache"))
    assert run(made, VERSION) == "1.0"
    assert "wren 1.0 is damaged in uv's cache (wren.py has changed)" in own_builds.log
    assert users_module.read_text() == EDITED


def test_a_file_that_was_purged_from_uvs_cache_is_fetched_again(own_builds, index, users_module, tmp_path):
    for cached in (tmp_path / "cache").rglob("wren.py"):
        cached.unlink()
    assert run(own_builds.build(spec(pip(index, "wren")), UV_CACHE_DIR=str(tmp_path / "cache")), VERSION) == "1.0"


@pytest.mark.needs("bubblewrap")
def test_the_cache_of_sandboxed_builds_is_checked_too(own_builds, index, tmp_path):
    (caches := tmp_path / "caches").mkdir()
    options = {"isolation": StepIsolation(caches=caches, configuration=(index,))}
    own_builds.build(spec(pip(index, "wren")), options=options)
    next(caches.rglob("wren.py")).write_text(EDITED)
    assert run(own_builds.build(spec(pip(index, "wren", "finch")), options=options), VERSION) == "1.0"


def test_a_wheel_that_was_released_with_a_wrong_record_is_fetched_twice_only_once(own_builds, index):
    wheel(index, "owl", "1.0", listed={"owl.py": "another text"})
    for packages, twice in ((["owl"], True), (["owl", "wren"], False)):
        assert run(own_builds.build(spec(pip(index, *packages))), "import owl; print(owl.VERSION)") == "1.0"
        assert ("without the cache" in own_builds.log) == twice


@pytest.mark.parametrize("text", [EDITED, "", None], ids=["edited", "truncated", "purged"])
def test_a_damaged_parent_is_built_again_before_it_is_cloned(own_builds, index, text):
    parent = own_builds.build(spec(pip(index, "wren")))
    edit(installed(parent, "wren.py"), text)
    assert run(own_builds.build(spec(pip(index, "wren"), pip(index, "finch"))), VERSION) == "1.0"
    assert f"{installed(parent, 'wren.py')}" in own_builds.log
    assert run(own_builds.build(spec(pip(index, "wren"))), VERSION) == "1.0"


def test_a_parent_that_is_damaged_after_every_build_fails_the_build(own_builds, index, monkeypatch):
    commit = Builder._commit

    def commit_and_edit(*arguments):
        made = commit(*arguments)
        if installed(made, "wren.py").exists():
            edit(installed(made, "wren.py"), None)
        return made

    monkeypatch.setattr(Builder, "_commit", commit_and_edit)
    with pytest.raises(BuildFailed, match=r"is damaged again after 2 rebuilds: its file \S+/wren.py is missing"):
        own_builds.build(spec(pip(index, "wren"), pip(index, "finch")))


@pytest.mark.needs("bubblewrap")
@pytest.mark.parametrize(
    ("move", "text"),
    [("mv a b", "kite"), ("ln -f a b", "kite"), ("mv a c && mv b a && mv c b", "kite"), ("mv b c && mv c b", "heron")],
)
def test_a_command_may_move_an_earlier_layers_file_over_another(own_builds, index, move, text):
    create = commands("mkdir -p /opt/birds && cd /opt/birds && printf kite > a && printf heron > b")
    made = own_builds.build(spec(create, commands(f"cd /opt/birds && {move}")))
    assert (own_builds.store.directory(made.digest) / "tree/opt/birds/b").read_text() == text
    assert not integrity.inspect(own_builds.store, made).comparison.damage


def test_a_file_that_a_task_added_is_not_inherited(own_builds, index):
    parent = own_builds.build(spec(pip(index, "wren")))
    with writable(installed(parent, "")):
        installed(parent, "cuckoo.py").touch()
    assert not installed(own_builds.build(spec(pip(index, "wren"), pip(index, "finch"))), "cuckoo.py").exists()


@pytest.mark.needs("bubblewrap")
@pytest.mark.parametrize("links", [True, False], ids=["links", "copies"])
def test_an_edit_by_the_images_own_command_stays(own_builds, index, monkeypatch, links):
    if not links:
        monkeypatch.setattr(trees, "try_link", lambda source, target: False)
    layers = pip(index, "wren"), commands("echo 'VERSION = 7' >> $(ls /opt/venv/lib/*/site-packages/wren.py)")
    assert run(own_builds.build(spec(*layers, pip(index, "finch"))), VERSION) == "7"
    assert "damaged" not in own_builds.log and "built again" not in own_builds.log


def test_an_environment_in_use_keeps_its_files_until_its_repair_has_succeeded(own_builds, index, tmp_path):
    store, packages = own_builds.store, pip(index, "wren", "finch")
    child = spec(packages, Layer(env=Env(env_variables={"TREE": "oak"})))
    made = own_builds.build(spec(packages))
    store.acquire(made.digest, "an-app")
    edit(installed(made, "wren.py"), None)
    index.rename(tmp_path / "away")
    with pytest.raises(BuildFailed):
        own_builds.build(child)
    store.prune(older_than=dt.timedelta(days=1))
    assert run(made, "import finch; print(finch.VERSION)") == "1.0"

    (tmp_path / "away").rename(index)
    assert own_builds.build(spec(packages)).interpreter == made.interpreter
    assert run(made, VERSION) == "1.0"
    store.prune(older_than=dt.timedelta(days=1))
    assert len(list(store.root.glob("envs/.old-*"))) == 1
    store.release("an-app")
    store.prune(older_than=dt.timedelta(days=1))
    assert not list(store.root.glob("envs/.*"))


# -- with a server -------------------------------------------------------------------------------------------------


def both(server):
    seen = server.go("birds", "both", timeout=200)
    return seen["outputs"][0] if seen["phase"] == "SUCCEEDED" else seen["root"]["error"]["message"]


def images(server):
    return [each.environment for each in EnvironmentStore(server.data / "images").list(measure=False) if each.names]


def test_the_next_run_after_an_edit_or_a_purge_has_the_released_files(server):
    assert both(server) == ["1.0", "1.0"]
    # As root, the environment is mounted read-only.
    if server.go("birds", "patch")["phase"] != "SUCCEEDED":
        assert os.geteuid() == 0
        edit(installed(images(server)[0], "wren.py"), EDITED)
    assert both(server) == ["1.0", "1.0"]

    first, second = images(server)
    edit(installed(first, "wren.py"), None)
    edit(server.data / "images/envs" / second.digest / "ready.json", None)
    for name in ("files", "leases", "locks", "names"):
        shutil.rmtree(server.data / "images" / name)
    assert both(server) == ["1.0", "1.0"]

    compiled = installed(first, "__pycache__") / f"wren.cpython-{PYTHON.replace('.', '')}.pyc"
    until(compiled.exists, 200)
    compiled.chmod(0o644)
    os.truncate(compiled, 20)
    before = images(server)
    assert both(server) == ["1.0", "1.0"]
    assert images(server) == before, "bytecode needs no build"
    # A busy machine compiles only what the compiler has seen a task import, and it may have started after that task.
    assert both(server) == ["1.0", "1.0"]
    until(lambda: compiled.exists() and compiled.stat().st_size > 20, 200)

    edit(installed(first, "wren.py"), "")
    edit(server.data / "images/recipes" / first.digest / "locked-spec.pb", None)
    assert str(installed(first, "wren.py")) in both(server)


def test_after_random_files_are_lost_a_run_succeeds_or_names_one_of_them(server):
    assert both(server) == ["1.0", "1.0"]
    chance, root = random.Random(79), server.data / "images"
    for _ in range(3):
        files = sorted(path for path in root.rglob("*") if path.is_file() and not path.is_symlink())
        records = [path for path in files if len(path.relative_to(root).parts) <= 3 and "recipes" not in path.parts]
        for path in {*chance.sample(files, 200), *chance.sample(records, 4)}:
            if chance.random() < 0.5:
                edit(path, None)
            else:
                path.chmod(path.stat().st_mode | 0o200)
                os.truncate(path, path.stat().st_size // 2)
        result = both(server)
        assert result == ["1.0", "1.0"] or f"file {root}/" in result
