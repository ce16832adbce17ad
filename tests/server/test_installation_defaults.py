"""Defaults that delete data or change behaviour apply only to new installations."""

import shutil

import pytest

from wingbeat.backup.tables import connect
from wingbeat.database import open_database
from wingbeat.database.migrate import load
from wingbeat.server.config.defaults import with_installation_defaults
from wingbeat.server.config.settings import load_settings

PROJECT = (
    "INSERT INTO projects (org, id, name, description, labels, state, created_at, updated_at) "
    "VALUES ('o', 'p', 'p', '', ?, 0, 0, 0)"
)


@pytest.fixture(params=["sqlite", pytest.param("postgresql", marks=pytest.mark.postgresql)])
def location(request, tmp_path):
    return str(tmp_path / "wingbeat.db") if request.param == "sqlite" else request.getfixturevalue("postgresql_url")


@pytest.mark.parametrize("upgraded", [False, True])
async def test_an_upgraded_installation_keeps_its_defaults(tmp_path, location, upgraded):
    with connect(location) as tables:
        tables.session.execute("BEGIN")
        tables.migrate([each for each in load() if each.number <= 19 or not upgraded])
        tables.session.execute(PROJECT, (b"{}",))
        tables.session.commit()
    database = await open_database(location)

    async def values(**given):
        settings = await with_installation_defaults(load_settings({"data_dir": tmp_path, **given}), database)
        return settings.cache_disk, settings.keep_audit, settings.trigger_state

    try:
        defaults = await with_installation_defaults(load_settings({"data_dir": tmp_path}), database)
        assert defaults.slurm_quotas == ("auto" if upgraded else "on")
        assert defaults.apps_preflights == ("off" if upgraded else "on")
        assert defaults.apps_forwarding_headers == ("keep" if upgraded else "strip")
        assert defaults.apps_memory_limits == ("off" if upgraded else "on")
        new = shutil.disk_usage(tmp_path).total // 4, 365 * 86400, "keep"
        assert await values() == ((0, 0, "overwrite") if upgraded else new)
        assert await values(cache_disk="0", keep_audit="0", trigger_state="overwrite") == (0, 0, "overwrite")
        assert await values(cache_disk="1GiB", keep_audit="1d", trigger_state="keep") == (1 << 30, 86400, "keep")
    finally:
        await database.close()
