"""One guest for all tests. `SYSTEMD_TEST_RELEASE=0.4.0` installs that release in it instead of the checkout."""

import os
import tempfile
from pathlib import Path

import pytest
from tests.systemd.disk import HERE, ROOT
from tests.systemd.guest import USER, booted
from tests.systemd.user import User


@pytest.fixture(scope="session")
def guest():
    with (
        tempfile.TemporaryDirectory(prefix="wingbeat-guest-") as folder,
        booted(Path(folder), os.environ.get("SYSTEMD_TEST_RELEASE", "")) as guest,
    ):
        guest.write(f"/home/{USER}/examples/hello.py", (ROOT / "examples/hello.py").read_text())
        guest.write(f"/home/{USER}/memory_hogs.py", (HERE / "memory_hogs.py").read_text())
        # Without it, a guest that runs out of memory first thrashes for minutes.
        guest.run("echo 3000 >/sys/kernel/mm/lru_gen/min_ttl_ms")
        yield guest


@pytest.fixture(scope="class")
def user(guest):
    """Has no process, data folder or unit at first, and does not linger. The tests of a class share its server."""
    user = User(guest)
    user.reset()
    yield user
    user.reset()
