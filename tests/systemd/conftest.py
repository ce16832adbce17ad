"""One guest for all tests. `SYSTEMD_TEST_RELEASE=0.4.0` installs that release in it instead of the checkout."""

import os
import tempfile
from pathlib import Path

import pytest
from tests.systemd.guest import booted


@pytest.fixture(scope="session")
def guest():
    with (
        tempfile.TemporaryDirectory(prefix="wingbeat-guest-") as folder,
        booted(Path(folder), os.environ.get("SYSTEMD_TEST_RELEASE", "")) as guest,
    ):
        yield guest
