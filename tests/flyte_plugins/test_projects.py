"""Tasks run in the environment that a pixi or Poetry project has locked."""

import os
import shutil
import subprocess
import sys
from importlib.metadata import version
from pathlib import Path

import pytest
from tests.support.result import run_name

from . import environment

pytestmark = [pytest.mark.slow, pytest.mark.timeout(900)]


def locked(tmp_path_factory, program, manifest):
    """A copy of the program's project, with the SDK's version in place of 0, and a lock file."""
    folder = tmp_path_factory.mktemp(program.name)
    shutil.copytree(Path(__file__).with_name("projects") / program.name, folder, dirs_exist_ok=True)
    (folder / manifest).write_text((folder / manifest).read_text().replace('==0"', f'=={version("flyte")}"'))
    settings = {"POETRY_VIRTUALENVS_CREATE": "false", "POETRY_KEYRING_ENABLED": "false"}
    subprocess.run([program, "lock"], cwd=folder, env=os.environ | settings, check=True)
    return folder


@pytest.fixture(scope="session")
def pixi_project(tmp_path_factory, mirror):
    folder = locked(tmp_path_factory, environment.pixi(), "pixi.toml")
    (folder / "survey.py").write_text((folder / "survey.py").read_text().replace("MIRROR", mirror.url))
    return folder


@pytest.fixture(scope="session")
def poetry_project(tmp_path_factory):
    return locked(tmp_path_factory, environment.poetry(), "pyproject.toml")


def result(user, project):
    return user.finish(run_name(user.flyte(Path(sys.prefix), "run", "survey.py", "main", cwd=project)))["outputs"][0]


def test_a_pixi_project_brings_its_python_and_conda_packages(online_user, pixi_project):
    assert result(online_user, pixi_project) == {
        "python": "3.12",
        "conda library": "wren",
        "conda program": "42",
        "later layer": "kite",
        "cache": "",
    }


def test_a_poetry_project_is_installed_with_its_locked_versions(online_user, poetry_project):
    assert result(online_user, poetry_project) == {"own": "4", "locked": "0.8.10", "optional": ""}
