"""A builder has its own HOME, and must still find each Python that the server has found."""

import subprocess
import sys
from pathlib import Path

import pytest

from wingbeat.images import pythons

SEARCH = "from wingbeat.images import pythons; print(*pythons.candidates(), sep='\\n')"


@pytest.mark.parametrize("folder", [".pyenv/versions", ".local/share/uv/python"])
@pytest.mark.usefixtures("starts_processes")
def test_a_builder_finds_the_pythons_in_the_servers_home(tmp_path: Path, monkeypatch, folder: str) -> None:
    python = tmp_path / "server" / folder / "3.99" / "bin" / "python3"
    python.parent.mkdir(parents=True)
    python.symlink_to(sys.executable)
    monkeypatch.setenv("HOME", str(tmp_path / "server"))
    monkeypatch.delenv("PYENV_ROOT", raising=False)
    monkeypatch.delenv("UV_PYTHON_INSTALL_DIR", raising=False)
    assert python in list(pythons.candidates())
    builder = {"HOME": str(tmp_path / "work"), **pythons.search_variables()}
    found = subprocess.run([sys.executable, "-c", SEARCH], env=builder, capture_output=True, text=True, check=True)
    assert set(map(Path, found.stdout.splitlines())) == set(pythons.candidates())
