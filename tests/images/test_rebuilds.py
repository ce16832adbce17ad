"""An image that was removed returns with the packages of its first build, or not at all."""

from __future__ import annotations

import datetime as dt
import json
import shutil
import subprocess
import sys

import msgspec
import pytest
from flyteidl2.imagebuilder.definition_pb2 import Env, Layer, PipOptions, Requirements, UVProject
from images_support import PYTHON, commands, edit, pip, run, spec, until, wheel

from wingbeat.images import __main__ as command
from wingbeat.images import builder
from wingbeat.images.failures import BuildFailed
from wingbeat.images.isolation import StepIsolation
from wingbeat.images.pythons import Python
from wingbeat.images.store import LOCKFILE, MANIFEST, READY

pytestmark = [pytest.mark.slow, pytest.mark.timeout(400)]
needs_bubblewrap = pytest.mark.needs("bubblewrap")
VERSION = "import wren; print(wren.VERSION)"
OAK = Layer(env=Env(env_variables={"TREE": "oak"}))


def prune(builds):
    """All but the base."""
    for info in builds.store.list(measure=False):
        assert not info.environment.parent or builds.store.remove(info.environment.digest)


def layers_of(kind, index, context):
    options = f"--no-index --find-links {index}"
    (context / "requirements.txt").write_text("wren\n")
    (context / "pyproject.toml").write_text(
        f'[project]\nname = "nest"\nversion = "1"\nrequires-python = ">={PYTHON}"\ndependencies = ["wren"]\n'
        f'[tool.uv]\nno-index = true\nfind-links = ["{index}"]\n'
    )
    return {
        "pip": [pip(index, "wren")],
        "requirements": [
            Layer(requirements=Requirements(file="requirements.txt", options=PipOptions(extra_args=options)))
        ],
        "uv project": [Layer(uv_project=UVProject(pyproject="."))],
        "command": [commands(f"uv pip install {options} wren")],
        "parent": [pip(index, "wren"), pip(index, "finch"), OAK],
    }[kind]


@pytest.mark.parametrize("isolated", [False, pytest.param(True, marks=needs_bubblewrap)], ids=["host", "sandbox"])
@pytest.mark.parametrize(
    "kind", ["pip", "requirements", "uv project", pytest.param("command", marks=needs_bubblewrap), "parent"]
)
def test_a_new_release_enters_an_image_only_in_a_forced_build(own_builds, index, tmp_path, kind, isolated):
    (context := tmp_path / "context").mkdir()
    image = spec(*layers_of(kind, index, context))
    options = {"isolation": StepIsolation(caches=tmp_path, configuration=(index,))} if isolated else {}

    def build(**more):
        made = own_builds.build(image, context, options=options, PIP_FIND_LINKS=str(index), **more)
        result = (
            made.digest,
            run(made, "import wren, importlib.util as u; print(wren.VERSION, bool(u.find_spec('owl')))"),
        )
        prune(own_builds)
        return result

    digest, first = build()
    wheel(index, "wren", "2.0", needs=("owl",))
    wheel(index, "owl", "1.0")
    assert build() == (digest, first) == (digest, "1.0 False")
    assert build(force=True) == (digest, "2.0 True")
    wheel(index, "wren", "3.0")
    assert build() == (digest, "2.0 True")


@pytest.mark.parametrize(
    ("change", "words"),
    [
        (lambda index: (index / "wren-1.0-py3-none-any.whl").unlink(), "wren 1.0 became wren 2.0"),
        (lambda index: wheel(index, "wren", "1.0", code="OTHER = 1"), "wren 1.0 has other files"),
    ],
    ids=["withdrawn", "replaced"],
)
def test_a_release_that_is_gone_is_not_substituted(own_builds, index, tmp_path, change, words):
    made = own_builds.build(image := spec(pip(index, "wren")))
    prune(own_builds)
    wheel(index, "wren", "2.0")
    change(index)
    with pytest.raises(BuildFailed, match=words) as caught:
        own_builds.build(image, UV_CACHE_DIR=str(tmp_path / "cache"))
    assert caught.value.code == "ImageNotReproducible" and own_builds.store.get(made.digest) is None
    record = own_builds.store.lockfile_path(made.digest)
    assert f"delete {record}" in caught.value.message
    record.write_text("{")
    with pytest.raises(BuildFailed, match="the record of its packages is damaged"):
        own_builds.build(image)
    record.unlink()
    assert run(own_builds.build(image), VERSION) == "2.0"


@pytest.mark.parametrize("first_fits", [True, False], ids=["a better wheel", "another host"])
def test_another_wheel_of_the_recorded_version_is_accepted_and_all_versions_stay(own_builds, index, first_fits):
    made = own_builds.build(image := spec(pip(index, "wren", "finch")))
    before = {each.name: each.version for each in own_builds.store.lockfile(made.digest).packages}
    prune(own_builds)
    wheel(index, "wren", "1.0", code="OTHER = 1", tag=f"py{PYTHON.replace('.', '')}-none-any")
    wheel(index, "wren", "2.0")
    wheel(index, "finch", "9.0")
    if not first_fits:
        (index / "wren-1.0-py3-none-any.whl").unlink()
    assert run(own_builds.build(image), "import wren; print(wren.VERSION, wren.OTHER)") == "1.0 1"
    assert {each.name: each.version for each in own_builds.store.lockfile(made.digest).packages} == before


def test_a_purged_record_is_no_consent_to_other_versions(own_builds, index):
    made = own_builds.build(image := spec(pip(index, "wren")))
    own_builds.store.save_recipe(made.digest, image, None)
    prune(own_builds)
    wheel(index, "wren", "2.0")
    (record := own_builds.store.lockfile_path(made.digest)).unlink()
    with pytest.raises(BuildFailed, match=f"is missing: {record}; accept other versions: call flyte.build"):
        own_builds.build(image)
    assert run(own_builds.build(image, force=True), VERSION) == "2.0"


def test_images_with_a_common_layer_keep_each_their_own_versions(own_builds, index):
    shared = pip(index, "wren")
    itself, old, new = spec(shared), spec(shared, pip(index, "finch")), spec(shared, OAK)
    for image in (itself, old):
        own_builds.build(image)
    prune(own_builds)
    wheel(index, "wren", "2.0")
    assert [run(own_builds.build(image), VERSION) for image in (new, itself, old)] == ["2.0", "1.0", "1.0"]
    assert run(own_builds.build(old, force=True), VERSION) == "2.0"
    assert run(own_builds.build(itself), VERSION) == "1.0"


def test_the_sdks_dependencies_are_recorded_too(own_builds, index):
    made = own_builds.build(image := spec(pip(index, "wren")))
    before = own_builds.store.lockfile(made.digest)
    own_builds.store.prune(older_than=dt.timedelta(0))
    assert own_builds.store.installed(own_builds.build(image)) == before
    assert {"flyte", "protobuf"} <= {package.name for package in before.steps[0].packages if package.sha256}
    assert "without constraints" not in own_builds.log and "without the cache" not in own_builds.log


@needs_bubblewrap
def test_commands_may_install_another_version_for_a_while(own_builds, index):
    wheel(index, "wren", "2.0")
    image = spec(commands(*(f"uv pip install --no-index --find-links {index} wren=={x}" for x in ("2.0", "1.0"))))
    for _ in range(2):
        assert run(own_builds.build(image, PIP_FIND_LINKS=str(index)), VERSION) == "1.0"
        prune(own_builds)


def project(folder, text):
    """Its build backend is in the folder, and returns a finished wheel."""
    wheel(folder, "wren", "1.0", code=f"VERSION = {text!r}")
    (folder / "pyproject.toml").write_text(
        '[build-system]\nrequires = []\nbuild-backend = "backend"\nbackend-path = ["."]\n'
    )
    (folder / "backend.py").write_text(
        "import os, shutil\n"
        "def build_wheel(out, *rest, **more):\n"
        "    return os.path.basename(shutil.copy('wren-1.0-py3-none-any.whl', out))\n"
    )


@pytest.mark.parametrize("named", ["wren @ ", ""], ids=["named", "unnamed"])
def test_a_git_package_returns_at_its_commit(own_builds, index, tmp_path, named):
    def commit(text):
        project(tmp_path / "wren", text)
        for words in (["init", "-b", "main"], ["add", "."], ["commit", "-m", text]):
            git = ["git", "-c", "user.name=test", "-c", "user.email=test@example.com"]
            subprocess.run([*git, *words], cwd=tmp_path / "wren", check=True, capture_output=True)

    commit("first")
    own_builds.build(image := spec(pip(index, f"{named}git+file://{tmp_path}/wren@main")))
    prune(own_builds)
    commit("second")
    assert run(own_builds.build(image, UV_CACHE_DIR=str(tmp_path / "cache")), VERSION) == "first"
    assert run(own_builds.build(image, force=True), VERSION) == "second"


def test_a_local_package_that_has_changed_is_not_substituted(own_builds, index, tmp_path):
    project(tmp_path / "wren", "first")
    image = spec(pip(index, str(tmp_path / "wren")))
    for _ in range(2):
        assert run(own_builds.build(image), VERSION) == "first"
        prune(own_builds)
    project(tmp_path / "wren", "second")
    with pytest.raises(BuildFailed, match=r"wren 1.0 \(local\) has other files"):
        own_builds.build(image)


@needs_bubblewrap
@pytest.mark.parametrize("lock", ["pixi.lock", "other.lock"])
def test_conda_packages_return_through_pixis_lock_file_or_are_reported(own_builds, index, lock):
    """The command does what `pixi install` does: it resolves only if there is no lock file."""
    create = commands(
        f"mkdir -p /opt/conda && cd /opt/conda && mkdir -p bin conda-meta lib/python{PYTHON}/site-packages",
        "ln -s $(realpath /opt/venv/bin/python) /opt/conda/bin/python",
        f"test -e /opt/{lock} || cp {index}/newest /opt/{lock}",
        f"echo {{}} > /opt/conda/conda-meta/$(cat /opt/{lock}).json",
    )
    image = spec(create, Layer(env=Env(env_variables={"UV_PYTHON": "/opt/conda/bin/python"})))
    (index / "newest").write_text("zlib-1.2-h0")
    own_builds.build(image, PIP_FIND_LINKS=str(index))
    prune(own_builds)
    (index / "newest").write_text("zlib-1.3-h0")
    if lock == "pixi.lock":
        made = own_builds.build(image, PIP_FIND_LINKS=str(index))
        assert (own_builds.store.directory(made.digest) / "conda-meta/zlib-1.2-h0.json").exists()
    else:
        with pytest.raises(BuildFailed, match=r"zlib 1.2-h0 \(conda\) became zlib 1.3-h0"):
            own_builds.build(image, PIP_FIND_LINKS=str(index))


def test_the_record_follows_an_image_to_another_python(own_builds, index, tmp_path, monkeypatch):
    first = own_builds.build(image := spec(pip(index, "wren")))
    wheel(index, "wren", "2.0")
    (tmp_path / "python").symlink_to(sys._base_executable)
    monkeypatch.setattr(builder, "choose", lambda *_, **__: Python(str(tmp_path / "python"), first.python_version))
    own_builds.store.save_recipe(first.digest, image, None)
    words = ["rebuild", "--digest", first.digest, "--name", "birds", "--root", str(own_builds.store.root)]
    assert command.main([*words, "--sdk", "2.9.0", "--result", str(tmp_path / "result")]) == 0
    again = own_builds.store.by_name("birds")
    assert (again.digest != first.digest, again.sdk_version, run(again, VERSION)) == (True, first.sdk_version, "1.0")


def test_an_environment_of_an_earlier_release_is_rebuilt_as_it_was_installed(own_builds, index):
    store = own_builds.store
    wheel(index, "finch", "2.0")
    made = own_builds.build(image := spec(pip(index, "wren", "finch==1.0"), pip(index, "finch==2.0"), OAK))
    shutil.rmtree(store.root / "recipes")
    (store.root / "recipes").mkdir()
    store.save_recipe(made.digest, image, None)
    for info in store.list(measure=False):
        folder = store.directory(info.environment.digest)
        for name in (LOCKFILE, MANIFEST):
            edit(folder / name, None)
        edit(
            folder / READY, msgspec.json.encode(msgspec.structs.replace(info.environment, has_manifest=False)).decode()
        )
    prune(own_builds)
    wheel(index, "wren", "2.0")
    assert run(own_builds.build(image), "import wren, finch; print(wren.VERSION, finch.VERSION)") == "1.0 2.0"


def test_a_suspended_run_keeps_its_images_and_a_later_one_gets_the_same_packages(server, index):
    def names():
        listed = json.loads(server.wingbeat("images", "list", "--output", "json").out)
        return sorted(name for each in listed for name in each["names"])

    def waiting():
        return [x for x in server.details(run)["actions"].values() if (x["name"], x["phase"]) == ("go", "PAUSED")]

    run = server.start("birds", "approved", timeout=200)
    (condition,) = until(waiting, 100)
    wheel(index, "wren", "2.0")
    before = names()
    server.stop()
    assert "Would remove 1 " in server.wingbeat("images", "prune", "--older-than", "0s", "--dry-run").out, "the base"
    server.up("--image-ttl", "1s")
    until(lambda: "environment removed" in server.log())
    server.wingbeat("images", "prune", "--older-than", "0s", "--yes")
    assert names() == before and len(before) == 2
    server.ask("signal", run=run, action=condition["id"], value=True)
    assert server.finish(run)["outputs"] == [["1.0", "1.0"]]

    until(lambda: server.wingbeat("images", "prune", "--older-than", "0s", "--yes") and not names())
    assert "wren==1.0" in server.wingbeat("images", "freeze", before[0]).out.splitlines()
    assert server.go("birds", "both", timeout=200)["outputs"] == [["1.0", "1.0"]]
