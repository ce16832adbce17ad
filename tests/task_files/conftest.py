"""Root ignores modes, so the stage `isolation` runs these tests as another user."""

import subprocess

import pytest


@pytest.fixture
def top(tmp_path):
    """pytest's own clean-up recurses."""
    (tmp_path / "top").mkdir()
    yield tmp_path / "top"
    subprocess.run(["chmod", "-R", "u+rwX", tmp_path / "top"], check=False)
    subprocess.run(["rm", "-rf", tmp_path / "top"], check=True)
