"""The home of an image's tasks on the host."""

from __future__ import annotations

import errno
import os
from pathlib import Path

import pytest
from flyteidl2.imagebuilder.definition_pb2 import Commands, Env, Layer
from images_support import spec

from wingbeat.images import recipe
from wingbeat.images.environments import place_of
from wingbeat.images.home import MergedHome, writes_home
from wingbeat.machine.launch.spawner import lay_files


def write(root, files):
    for name, text in files.items():
        (root / name).parent.mkdir(parents=True, exist_ok=True)
        (root / name).write_text(text)


def read(root):
    files = (Path(folder, name) for folder, _, names in os.walk(root, followlinks=True) for name in names)
    return {str(path.relative_to(root)): path.read_text() for path in files}


@pytest.fixture
def homes(tmp_path):
    tree, real, merged = tmp_path / "tree", tmp_path / "real", tmp_path / "merged"
    write(tree, {"root/.cache/hub/model": "weights", "root/.netrc": "image", "home/flyte/data/words": "swift"})
    write(real, {".cache/hub/other": "own", ".netrc": "user", ".aws/config": "region", "notes": "old"})
    home = MergedHome(merged, tree, real, private=real / ".wingbeat")
    home.update(idle=False)
    return home, tree, real, merged


def test_a_merged_home_has_the_images_files_over_the_users(homes):
    home, tree, real, merged = homes
    assert read(merged) == read(real) | {".cache/hub/model": "weights", ".netrc": "image", "data/words": "swift"}
    (real / "notes").rename(real / "later")
    (tree / "root/current").symlink_to("/root/.cache/hub/model")
    home.update(idle=False)
    assert (read(merged)["later"], read(merged)["current"]) == ("old", "weights") and "notes" not in read(merged)


def test_what_tasks_write_reaches_the_real_home_and_never_the_image(homes):
    home, tree, real, merged = homes
    image, before = read(tree), read(real)
    for replaced in ("notes", ".netrc"):
        (merged / replaced).unlink()
    new = {"report": "new", "notes": "new", "data/more": "new", "runs/1/log": "new", ".aws/sso": "new"}
    write(merged, new | {".netrc": "changed"})
    home.update(idle=False)
    assert read(merged)["report"] == "new" and "report" not in read(real), "a task may still be writing it"
    home.update(idle=True)
    assert (read(real), read(tree)) == (before | new, image)
    assert new.items() <= read(merged).items() and read(merged)[".netrc"] == "image"


def test_a_folder_that_the_user_made_meanwhile_is_merged_and_a_conflict_loses_nothing(homes):
    home, _, real, merged = homes
    write(merged, {"runs/a": "task", "result": "task"})
    write(real, {"runs/b": "user", "result/b": "user"})
    home.update(idle=True)
    assert read(merged / "runs") == read(real / "runs") == {"a": "task", "b": "user"}
    assert ((merged / "result").read_text(), read(real / "result")) == ("task", {"b": "user"})


@pytest.mark.parametrize("of_image", [{"root/.wingbeat/readme": ""}, {}])
def test_nothing_moves_into_the_data_folder(homes, of_image):
    home, tree, real, merged = homes
    write(tree, of_image)
    home.update(idle=False)
    write(real, {".wingbeat/secrets.key": "key"})
    write(merged, {".wingbeat/secrets.key": "forged"})
    home.update(idle=True)
    assert read(real / ".wingbeat") == {"secrets.key": "key"}


@pytest.mark.parametrize(
    ("target", "expected"),
    [(".", False), ("./src", False), ("/opt/x", False), ("/root/x", True), ("/home/flyte", True), ("./.aws/x", True)],
)
def test_only_code_for_the_working_directory_leaves_the_home_alone(target, expected):
    assert writes_home([recipe.CopyConfig(source="x", target=target)]) is expected


def test_a_cached_model_is_not_copied_for_each_attempt(tmp_path):
    large = "x" * (1 << 20)
    write(tmp_path / "root", {".cache/hub/blob": large, ".cache/hub/ref": "main", "table.db": large})
    lay_files(tmp_path / "work", ((str(tmp_path / "root"), "."),))
    assert read(tmp_path / "work") == read(tmp_path / "root")
    assert [path.name for path in (tmp_path / "work").rglob("*") if path.is_symlink()] == ["blob"]


@pytest.mark.needs("bubblewrap")
def test_variables_that_name_the_images_home_lead_to_the_tasks(builds):
    variables = {"A": "/root/models", "B": "$HOME/models", "C": "/root/of-the-host", "PYTHONPATH": "/root:/root/models"}
    layers = Layer(commands=Commands(cmd=["mkdir ~/models"])), Layer(env=Env(env_variables=variables))
    place = place_of(builds.build(spec(*layers)), "image", "/root/data/home", has_image_home=True)
    del place.variables["WINGBEAT_IMAGE_ROOT"]
    assert place.variables == dict.fromkeys(variables, "/root/data/home/models") | {"C": "/root/of-the-host"}


def test_a_home_that_cannot_be_completed_is_an_error_only_before_a_task(homes, monkeypatch):
    home, tree, _, merged = homes
    write(tree, {"root/.cache/hub/config": "image"})

    def full(target, path):
        raise OSError(errno.ENOSPC, "No space left on device", path)

    with monkeypatch.context() as patch:
        patch.setattr(os, "symlink", full)
        home.update(idle=True)
        with pytest.raises(OSError, match="No space left"):
            home.update(idle=False)
    home.update(idle=False)
    assert read(merged)[".cache/hub/config"] == "image"
