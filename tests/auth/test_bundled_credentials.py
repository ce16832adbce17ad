"""Keys and `.env` files stay out of the code that viewers can download."""

import base64
import subprocess
import sys

import pytest

from wingbeat.sdk.bundle_credentials import holds_key

PROGRAM = """
import pathlib

import flyte

env = flyte.TaskEnvironment("shop", include={include!r})


@env.task
def main() -> None:
    print("files:", *sorted(str(path) for path in pathlib.Path().rglob("*") if path.is_file()))
"""
BUNDLE = """
import asyncio, pathlib, sys, tarfile
import flyte
import flow
flyte.init()
from flyte._code_bundle import build_code_bundle
from flyte._code_bundle._includes import collect_env_include_files
options = {"copy_style": sys.argv[1], "additional_files": collect_env_include_files([flow.env])}
out = pathlib.Path.cwd().parent
asyncio.run(build_code_bundle(pathlib.Path.cwd(), dryrun=True, copy_bundle_to=out, **options))
(archive,) = out.glob("*.tar.gz")
print(*(each.name for each in tarfile.open(archive) if each.isfile() and each.name != "flow.py"))
"""
IMAGE = """
import pathlib, tempfile
import flyte
flyte.init()
from flyte._image import resolve_code_bundle_layer
from flyte._internal.imagebuild import remote_builder
here = pathlib.Path.cwd()
image = flyte.Image.from_debian_base(name="shop").{layer}
with tempfile.TemporaryDirectory() as context:
    remote_builder._get_layers_proto(resolve_code_bundle_layer(image, "none", here), pathlib.Path(context))
    print(*(str(file).rpartition("/project/")[2] for file in pathlib.Path(context).rglob("*") if file.is_file()))
"""
STYLES = ("loaded_modules", "all", "none")
ENV_FILES = (".env", ".env.production", ".envrc", "conf/.env", "conf/deep/.env.local", "conf/.envs/django")
KEY = f"wbk_{'0a' * 6}_{'1b' * 32}"


@pytest.fixture
def project(tmp_path):
    project = tmp_path / ".envs" / "project"
    for name in (*ENV_FILES, "conf/prices.env.csv", "conf/key"):
        (project / name).parent.mkdir(parents=True, exist_ok=True)
        (project / name).write_text(name)
    return project


@pytest.fixture
def python(project, starts_processes):
    return lambda *words: subprocess.run([sys.executable, "-Bc", *words], cwd=project, capture_output=True, text=True)


@pytest.fixture
def bundle(project, python):
    def bundle(style, *include):
        (project / "flow.py").write_text(PROGRAM.format(include=include))
        return python(BUNDLE, style)

    return bundle


@pytest.mark.parametrize("style", STYLES)
def test_env_files_are_left_out_unless_include_names_them(bundle, project, style):
    (project / "conf/stage").write_text("linked")
    (project / ".env.stage").symlink_to("conf/stage")
    done = bundle(style, "conf", ".env.production", "conf/deep/.env.*", ".env.stage")
    others = {"conf/prices.env.csv", "conf/key", "conf/stage"}
    assert set(done.stdout.split()) == {".env.production", ".env.stage", "conf/deep/.env.local", *others}, done.stderr


@pytest.mark.parametrize("style", STYLES)
def test_a_key_is_refused_even_where_include_names_it(bundle, project, style):
    (project / ".env.production").write_text(f"KEY={KEY}\n")
    done = bundle(style, ".env.production")
    said = done.stdout + done.stderr
    assert f"{project}/.env.production holds a Wingbeat key" in said and KEY not in said
    assert list(project.parent.glob("*.tar.gz")) == []


@pytest.mark.parametrize("layer", ['with_code_bundle("all")', 'with_source_folder(here / "conf")'])
def test_an_image_whose_sources_hold_a_key_is_refused(python, project, layer):
    (project / "conf/key").write_text(KEY)
    done = python(IMAGE.format(layer=layer))
    assert f"{project}/conf/key holds a Wingbeat key" in done.stdout + done.stderr


@pytest.mark.parametrize(
    ("layer", "named"),
    [
        ('with_code_bundle("all")', set()),
        ("with_source_folder(here)", set()),
        ('with_source_file(here / "conf/.env")', {"conf/.env"}),
        ('with_source_folder(here / "conf/.envs")', {"conf/.envs/django"}),
    ],
)
def test_an_image_has_only_the_env_files_that_a_layer_names(python, layer, named):
    done = python(IMAGE.format(layer=layer))
    files = set(done.stdout.splitlines()[-1].split())
    assert files & {*ENV_FILES} == named and (named or "conf/prices.env.csv" in files)


def test_a_login_folder_stays_out_of_git_and_of_a_run_and_hides_nothing_else(team, project):
    team.run("git", "init", cwd=project)
    team.wingbeat("users", "add", "bundler", "--folder", project / "login")
    (project / "flow.py").write_text(PROGRAM.format(include=()))
    untracked = team.run("git", "ls-files", "--others", "--exclude-standard", cwd=project).out.split()
    assert "login/key" not in untracked and "conf/key" in untracked

    run = ("wingbeat", "run", "--data-dir", team.data, "--copy-style", "all", "flow.py", "main")
    (listed,) = [line.split("files:")[1] for line in team.run(*run, cwd=project).text.splitlines() if "files:" in line]
    files = {name for name in listed.split() if not name.startswith(("__pycache__", "fast", ".fast"))}
    assert files == {"conf/key", "conf/prices.env.csv", "flow.py"}

    (project / "notes.txt").write_text(f"my key: {(project / 'login/key').read_text()}.")
    refused = team.run(*run, cwd=project, check=False)
    assert refused.code != 0 and "notes.txt holds a Wingbeat key" in refused.flat


def test_each_kind_of_key_is_found_in_each_form(team, tmp_path):
    _, key = team.user({"default": "viewer"})
    app_key = team.wingbeat("apps", "keys", "add", "bundled").out.strip()
    encoded = [base64.b64encode(f"example.com:{name}:{key}:local".encode()).decode() for name in ("a", "ab", "abc")]
    for text in (key, app_key, team.owner, *encoded):
        for padding in (0, (1 << 20) - 20):
            (tmp_path / "file").write_text(" " * padding + text)
            assert holds_key(tmp_path / "file"), (text, padding)


@pytest.mark.parametrize("text", ["", "wbk_...", "wbk_" + "x" * 43, "wbk_0a0a0a0a0a0a", "Ondia1" + "A" * 200])
def test_a_mention_of_a_key_is_no_key(tmp_path, text):
    (tmp_path / "file").write_text(text)
    assert not holds_key(tmp_path / "file")
