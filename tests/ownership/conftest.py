import pytest
from tests.cli.conftest import cli  # noqa: F401

from wingbeat.storage import FolderStorage

from .sites import Sites


@pytest.fixture
def storage(tmp_path):
    return FolderStorage(tmp_path / "shared")


@pytest.fixture
async def site(tmp_path, storage, monkeypatch):
    sites = Sites(tmp_path, storage, monkeypatch)
    yield sites
    for each in sites.all:
        await each.stop()
