from pathlib import Path

import pytest
from tests.cli.conftest import cli  # noqa: F401
from tests.support.server import Server

PROGRAMS = Path(__file__).with_name("programs")
FIXTURE = Path(__file__).with_name("fixtures") / "format-1-schema-14.tar.gz"
"""A backup taken after `fill`. Never regenerate it; add another when the format changes."""


class Site(Server):
    programs = PROGRAMS

    def fill(self):
        self.flyte("create", "secret", "pin", "--value", "7000")
        assert self.go("ledger", "main", "--text", "a", options=("--name", "first"))["phase"] == "SUCCEEDED"
        self.flyte("deploy", "ledger.py", "env")


@pytest.fixture
def site(tmp_path, starts_processes):
    """Creates servers, not yet started."""
    sites = []

    def create(name, *options):
        sites.append(Site(tmp_path / name, tmp_path, "--cpus", "8", *options))
        return sites[-1]

    yield create
    for each in sites:
        each.stop()
