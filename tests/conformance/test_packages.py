"""A project with a `src` layout and data files works as it does in plain Python, without an installation."""

import subprocess

import pytest
from tests.support.result import run_name

PIPELINE = """
import flyte

from {package}.steps import Colour, env, paint

from . import steps


@env.task
def main() -> str:
    from {package} import rate

    return f"{{__name__}} {{steps.Colour is Colour}} {{rate.RATE}} {{paint()}}"
"""
STEPS = """
import enum, importlib.resources, subprocess, sys

import flyte

env = flyte.TaskEnvironment("{name}")
Colour = enum.Enum("Colour", "RED")


@env.task
def paint() -> str:
    names = sorted(each.name for each in (importlib.resources.files(__package__) / "data").iterdir())
    rate = subprocess.check_output([sys.executable, "-c", f"from {{__package__}} import rate; print(rate.RATE)"])
    return f"{{__name__}} {{','.join(names)}} {{int(rate)}}"
"""
EXPECTED = "{0}.pipeline True 3 {0}.steps a.csv 3"


def project(root, name, package="shop", folder="src/shop"):
    files = {
        "pipeline.py": PIPELINE.format(package=package),
        "steps.py": STEPS.format(name=name),
        "rate.py": "RATE = 3\n",
        "json.py": "raise SystemExit('this hides the standard library')\n",
        "unfinished.py": "def broken(\n",
        "data/a.csv": "1\n",
        "data/ignored.csv": "2\n",
        "data/.netrc": "password\n",
        "__init__.py": "",
    }
    for path, text in files.items():
        (root / folder / path).parent.mkdir(parents=True, exist_ok=True)
        (root / folder / path).write_text(text)
    for name in (".gitignore", ".flyteignore"):
        (root / name).write_text("ignored.*\n")
    return root / folder


@pytest.mark.parametrize(
    ("folder", "package", "start"),
    [("src/shop", "shop", "."), ("shop", "shop", "."), ("src/shop", "src.shop", "."), ("src/shop", "shop", "src/shop")],
    ids=["src", "flat", "imported as src.shop", "started inside"],
)
def test_a_run_has_its_package_once_with_its_data(server, tmp_path, folder, package, start):
    file = project(tmp_path, "packaged", package, folder) / "pipeline.py"
    run = run_name(server.flyte("run", str(file.relative_to(tmp_path / start)), "main", cwd=tmp_path / start))
    details = server.finish(run)
    assert details["outputs"] == [EXPECTED.format(package)], details


@pytest.mark.parametrize(
    ("name", "arguments"), [("one", ["src/shop/pipeline.py", "env"]), ("all", ["--all", "src/shop/pipeline.py"])]
)
def test_the_children_of_a_deployed_task_have_the_package_too(server, tmp_path, name, arguments):
    package = project(tmp_path, f"packaged_{name}")
    subprocess.run(["git", "init", "-q", tmp_path], check=True)
    server.flyte("deploy", *arguments, cwd=tmp_path)
    (package / "rate.py").write_text("RATE = 50\n")
    details = server.finish(run_name(server.flyte("run", "deployed-task", f"packaged_{name}.main", cwd=tmp_path)))
    assert details["outputs"] == [EXPECTED.format("shop")], details


def test_a_folder_in_src_needs_no_init_file(server, tmp_path):
    (project(tmp_path, "plain") / "__init__.py").unlink()
    details = server.finish(run_name(server.flyte("run", "src/shop/pipeline.py", "main", cwd=tmp_path)))
    assert details["outputs"] == [EXPECTED.format("shop")], details


def test_the_package_takes_the_place_of_an_installed_copy(server, tmp_path):
    project(tmp_path / "project", "fresh")
    (project(tmp_path / "installed", "stale") / "rate.py").write_text("RATE = 50\n")
    path = {"PYTHONPATH": str(tmp_path / "installed/src")}
    run = run_name(server.flyte("run", "src/shop/pipeline.py", "main", cwd=tmp_path / "project", **path))
    assert server.finish(run)["outputs"] == [EXPECTED.format("shop")]


def test_scripts_in_a_package_still_import_their_neighbours(server, tmp_path):
    package = project(tmp_path, "unused", folder="flows")
    (package / "json.py").unlink()
    (package / "script.py").write_text(
        "import flyte\nimport rate\nenv = flyte.TaskEnvironment('neighbours')\n"
        "@env.task\ndef main() -> int:\n    return rate.RATE\n"
    )
    assert server.finish(run_name(server.flyte("run", "flows/script.py", "main", cwd=tmp_path)))["outputs"] == [3]


def test_a_key_in_the_package_is_refused(server, tmp_path):
    (project(tmp_path, "keyed") / "notes.txt").write_text(f"wbo_{'0a' * 32}")
    refused = server.flyte("run", "src/shop/pipeline.py", "main", cwd=tmp_path, check=False)
    assert refused.code and "holds a Wingbeat key" in refused.flat


def test_a_reusable_worker_imports_the_package_by_its_name(server, tmp_path):
    steps = project(tmp_path, "pooled") / "steps.py"
    pool = '"pooled", reusable=flyte.ReusePolicy(replicas=2, concurrency=1)'
    steps.write_text(steps.read_text().replace('"pooled"', pool))
    details = server.finish(run_name(server.flyte("run", "src/shop/pipeline.py", "main", cwd=tmp_path)))
    assert details["outputs"] == [EXPECTED.format("shop")], details
