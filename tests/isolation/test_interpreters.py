"""Images on another Python than the server's, while that Python's installations change."""

import shutil
import sys
from pathlib import Path

import pytest
from tests.isolation.test_images import new_server, output

from wingbeat.images import pythons

pytestmark = [pytest.mark.slow, pytest.mark.needs("bubblewrap")]
PROGRAM = """
import sys
import flyte

image = flyte.Image.from_debian_base(python_version=({major}, {minor})).with_pip_packages("six")
env = flyte.TaskEnvironment("other", image=image)


@env.task
async def main() -> str:
    import six

    return sys.base_prefix
"""


@pytest.fixture
def other():
    """A Python that has a folder of its own, and that the system's folders lack."""
    for python in pythons.installed():
        prefix = Path(python.path).resolve().parents[1]
        if python.minor != "{}.{}".format(*sys.version_info) and prefix.name.lstrip("cpython-").startswith(
            python.minor
        ):
            if not shutil.which(f"python{python.minor}", path="/usr/local/bin:/usr/bin"):
                return python.minor, prefix
    pytest.skip("needs another Python from pyenv or uv")


@pytest.mark.parametrize("isolation", ["host", "sandbox"])
def test_a_python_on_the_servers_path_is_used_and_replaced_when_it_is_removed(tmp_path, other, isolation):
    version, prefix = other
    first, second = tmp_path / "conda-first", tmp_path / "conda-second"
    for copy in (first, second):
        shutil.copytree(prefix, copy, symlinks=True, ignore=shutil.ignore_patterns("test", "site-packages", "*.a"))
    (source := tmp_path / "source").mkdir()
    (source / "other.py").write_text(PROGRAM.format(major=3, minor=version.partition(".")[2]))
    server = new_server(tmp_path, "--isolation", isolation)
    path = f"{first}/bin:{second}/bin:/usr/bin:/bin"
    server.up(
        PATH=path,
        LD_LIBRARY_PATH=f"{second}/lib",
        UV_PYTHON_DOWNLOADS="never",
        PYENV_ROOT=str(tmp_path),
        UV_PYTHON_INSTALL_DIR=str(tmp_path / "uv"),
    )
    try:
        assert output(server, "other", "main", cwd=source) == str(first)
        shutil.rmtree(first)
        assert output(server, "other", "main", cwd=source) == str(second)
    finally:
        server.stop()
