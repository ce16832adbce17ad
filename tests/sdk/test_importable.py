"""The outside modules that count for a task which has started a process."""

import json
import os
import subprocess
import sys

import pytest

from wingbeat.sdk.runtime.distributions import digest

PROGRAM = """
import json, site, sys

site.addsitedir(sys.argv[1])
from wingbeat.sdk.runtime.imports import IMPORTS

IMPORTS.install()
IMPORTS.start()
print(json.dumps([IMPORTS.imported(everything=each).modules for each in (False, True)]))
"""
COUNTED = ("project/src/mylib/__init__.py", "project/src/mylib/train.py", "project/src/acme/tools/cut.py", "path/a.py")
OTHERS = ("project/src/mylib/flow.py", "work/mylib/flow.py", "project/tests/test_a.py", "path/venv/pyvenv.cfg")


@pytest.mark.usefixtures("starts_processes")
def test_after_a_subprocess_the_unbundled_modules_of_editable_projects_and_of_pythonpath_count(tmp_path):
    origin = {"url": (tmp_path / "project").as_uri(), "dir_info": {"editable": True}}
    files = dict.fromkeys((*COUNTED, *OTHERS, "path/venv/b.py"), "") | {
        "work/mylib/train.py": "another = 1",
        "site-packages/mylib.pth": str(tmp_path / "project/src"),
        "site-packages/mylib-1.0.dist-info/RECORD": "direct_url.json",
        "site-packages/mylib-1.0.dist-info/direct_url.json": json.dumps(origin),
    }
    for name, text in files.items():
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_text(text)
    command = [sys.executable, "-c", PROGRAM, tmp_path / "site-packages"]
    variables = os.environ | {"PYTHONPATH": str(tmp_path / "path")}
    done = subprocess.run(command, cwd=tmp_path / "work", env=variables, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr
    assert json.loads(done.stdout) == [{}, {str(tmp_path / name): digest(b"") for name in COUNTED}]
