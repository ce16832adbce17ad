from __future__ import annotations

import sys
from pathlib import Path

import pytest

sys.path.insert(0, str(Path(__file__).parent))

from images_support import Builds, wheel


@pytest.fixture(scope="session")
def builds(tmp_path_factory: pytest.TempPathFactory, base_environment) -> Builds:
    """One store for all: what begins alike is built once."""
    base_environment.link_into(root := tmp_path_factory.mktemp("images"))
    return Builds(root)


@pytest.fixture(scope="session")
def wheels(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """A folder of packages: `wren` 1 and 2, and `nest`, which needs `wren` 1."""
    folder = tmp_path_factory.mktemp("wheels")
    wheel(folder, "wren", "1.0")
    wheel(folder, "wren", "2.0")
    wheel(folder, "nest", "1.0", needs=("wren<2",))
    return folder
