from __future__ import annotations

import sys
from pathlib import Path

import pytest
from tests.support.server import Server

sys.path.insert(0, str(Path(__file__).parent))

from images_support import Builds, wheel


@pytest.fixture(scope="session")
def builds(tmp_path_factory: pytest.TempPathFactory, base_environment) -> Builds:
    """One store for all: what begins alike is built once."""
    base_environment.link_into(root := tmp_path_factory.mktemp("images"))
    return Builds(root)


@pytest.fixture
def own_builds(tmp_path: Path, base_environment) -> Builds:
    """A store in which a test may damage or remove anything but the files of the SDK."""
    base_environment.link_into(tmp_path / "images")
    return Builds(tmp_path / "images")


@pytest.fixture
def index(tmp_path: Path) -> Path:
    """A folder of packages that a test may change. It starts with `wren` 1 and `finch` 1."""
    for name in ("wren", "finch"):
        wheel(tmp_path / "index", name, "1.0")
    return tmp_path / "index"


@pytest.fixture
def server(tmp_path: Path, index: Path, starts_processes):
    """It shares no file with other tests. Its programs install from `index`."""
    it = Server(tmp_path / "data", tmp_path / "home", "--cpus", "4")
    it.programs = Path(__file__).with_name("programs")
    it.env["INDEX"] = str(index)
    it.up()
    yield it
    it.stop()


@pytest.fixture(scope="session")
def wheels(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """A folder of packages: `wren` 1 and 2, and `nest`, which needs `wren` 1."""
    folder = tmp_path_factory.mktemp("wheels")
    wheel(folder, "wren", "1.0")
    wheel(folder, "wren", "2.0")
    wheel(folder, "nest", "1.0", needs=("wren<2",))
    return folder
