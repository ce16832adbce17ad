"""Editable installs and start-up hooks work in an environment as they do in a container."""

import shutil

import pytest
from tests.isolation.test_images import BUILD_SECONDS, PROGRAMS, new_server, output

pytestmark = [pytest.mark.slow, pytest.mark.needs("bubblewrap")]
HATCHLING = '[build-system]\nrequires = ["hatchling", "editables"]\nbuild-backend = "hatchling.build"\n'
SETUPTOOLS = '[build-system]\nrequires = ["setuptools"]\nbuild-backend = "setuptools.build_meta"\n'
PROJECTS = {
    "wren": (HATCHLING, "src/wren/__init__.py"),
    "tit": (SETUPTOOLS + '[tool.setuptools]\npy-modules = ["tit"]\n', "tit.py"),
    "lark": (HATCHLING, "src/lark/__init__.py"),
    "jay": (SETUPTOOLS + '[tool.setuptools]\npackages = ["jay"]\n', "jay/__init__.py"),
    "owl": (HATCHLING + "[tool.hatch.build]\ndev-mode-exact = true\n", "src/owl/__init__.py"),
}


@pytest.fixture
def source(tmp_path):
    folder = tmp_path / "source"
    for name, (settings, module) in PROJECTS.items():
        (file := folder / "projects" / name / module).parent.mkdir(parents=True)
        file.write_text(f"NAME = {name!r}\ndef main(): print(NAME)\n")
        project = f'[project]\nname = "{name}"\nversion = "1"\n[project.scripts]\n{name} = "{name}:main"\n'
        (folder / "projects" / name / "pyproject.toml").write_text(project + settings)
    shutil.copy(PROGRAMS / "editable.py", folder)
    return folder


@pytest.mark.parametrize("isolation", ["host", "sandbox"])
def test_tasks_and_their_subprocesses_import_editable_installs(tmp_path, source, isolation):
    server = new_server(tmp_path, "--isolation", isolation)
    server.up()
    birds = " ".join(PROJECTS)
    expected = {"imported": birds, "scripts": birds, "wren": "/opt/wren/src/wren/__init__.py"}
    expected |= {"lark": "lark/src/lark/__init__.py"}
    try:
        for _ in range(3):  # The later runs have their libraries preloaded.
            run = server.start("editable", "main", cwd=source, timeout=BUILD_SECONDS)
            details = server.finish(run, BUILD_SECONDS)
            assert details["outputs"] == [expected | {"hook": "silent oak"}], details
            assert "fresh interpreter" not in server.flyte("get", "logs", run).text
        seen = output(server, "editable", "main", cwd=source, options=("--env", "BIRD_SONG=trill"))
        assert seen == expected | {"hook": "trill oak"}
    finally:
        server.stop()
