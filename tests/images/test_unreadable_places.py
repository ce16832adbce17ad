"""The search for interpreters skips what the server's user cannot read."""

import json
import os
import subprocess
import sys
from pathlib import Path

import pytest
from tests.support.permissions import OBEY_MODES

SEARCH = """
import json, sys
from wingbeat.images import pythons
from wingbeat.server.local.sandboxes import program_paths
print(json.dumps([[each.path for each in pythons.installed(sys.argv[1])], program_paths(sys.executable)]))
"""


@pytest.mark.parametrize("closed", ["pyenv", "pyenv/versions", "pyenv/versions/3.99", "uv", "above", "above/bin"])
@pytest.mark.usefixtures("starts_processes")
def test_other_interpreters_are_still_found(tmp_path: Path, closed: str) -> None:
    for folder in ("pyenv/versions/3.99/bin", "uv/python", "above/bin", "open/bin"):
        (tmp_path / folder).mkdir(parents=True)
    (tmp_path / "open/bin/python3").symlink_to(tmp_path / closed / "bin/python3")
    (tmp_path / closed).chmod(0)
    env = os.environ | {
        "PYENV_ROOT": f"{tmp_path}/pyenv",
        "UV_PYTHON_INSTALL_DIR": f"{tmp_path}/uv/python",
        "PATH": f"{tmp_path}/above/bin:{tmp_path}/open/bin:/usr/bin:/bin",
    }
    search = [*OBEY_MODES, sys.executable, "-c", SEARCH, "{}.{}".format(*sys.version_info)]
    done = subprocess.run(search, env=env, capture_output=True, text=True)
    (tmp_path / closed).chmod(0o700)
    assert done.returncode == 0, done.stderr
    found, mounted = json.loads(done.stdout)
    assert sys._base_executable in found
    assert any(Path(sys.prefix).is_relative_to(path) for path in mounted)
