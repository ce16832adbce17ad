"""An object in any bucket has its whole name and its whole content, wherever the SDK runs."""

import subprocess
import sys
from pathlib import Path

import pytest

from wingbeat.plugins.pod.replay import HOOKS
from wingbeat.sdk.bundle import library

PROGRAM = Path(__file__).with_name("programs") / "bucket_objects.py"
SETUPS = {
    "client": "from wingbeat.sdk.client import plugin; plugin.register()",
    "pod": "import zlib; sys.modules['wingbeat'] = None; exec(zlib.decompress(sys.stdin.buffer.read()), {}); "
    "sys.modules['_wingbeat.sdk.replay.hooks'].install()",
}


@pytest.mark.usefixtures("starts_processes")
@pytest.mark.parametrize("check", ["names", "unfinished_writes"])
@pytest.mark.parametrize("where", SETUPS)
def test_an_object_is_whole(where, check, tmp_path):
    command = [sys.executable, PROGRAM, SETUPS[where], check]
    variables = {"TMPDIR": str(tmp_path), "HOME": str(tmp_path)}
    done = subprocess.run(command, input=library(HOOKS), cwd=tmp_path, env=variables, capture_output=True)
    assert done.returncode == 0, (done.stdout + done.stderr).decode()
