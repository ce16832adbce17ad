"""The command that starts the replay hooks in a pod, with the layouts that images have."""

import ast
import json
import os
import subprocess
import sys
from pathlib import Path

import pytest

from wingbeat.plugins.pod.replay import _START_ERROR, HOOKS
from wingbeat.sdk import prelude
from wingbeat.sdk.bundle import in_place_of_a0

pytestmark = pytest.mark.usefixtures("starts_processes")
REPORT = """\
import json, os, sys
def main():
    seen = {"argv": sys.argv, "path": sys.path, "prefix": sys.prefix, "flags": list(sys.flags), "env": dict(os.environ)}
    print(json.dumps(seen | {"file": sys.modules["__main__"].__file__, "parent": os.getppid()}))
"""
STAND_IN = "import sys; print('hooked', file=sys.stderr); del sys.argv[0]; from flyte._bin.runtime import main; main()"
PIP = """\
# -*- coding: utf-8 -*-
import re
import sys
from flyte._bin.runtime import main
if __name__ == '__main__':
    sys.argv[0] = re.sub(r'(-script\\.pyw|\\.exe)?$', '', sys.argv[0])
    sys.exit(main())
"""
UV = """\
import sys
from flyte._bin.runtime import main
if __name__ == "__main__":
    if sys.argv[0].endswith("-script.pyw"):
        sys.argv[0] = sys.argv[0][:-11]
    elif sys.argv[0].endswith(".exe"):
        sys.argv[0] = sys.argv[0][:-4]
    sys.exit(main())
"""
THROUGH_SHELL = "#!/bin/sh\n'''exec' {} \"$0\" \"$@\"\n' '''\n"
GENERATED = {
    "pip": "#!PYTHON\n" + PIP,
    "pipx": "#!PYTHON -E\n" + PIP,
    "env": "#!/usr/bin/env PYTHON\n" + PIP,
    "long path": THROUGH_SHELL.format('"PYTHON"') + PIP,
    "uv": "#!PYTHON\n" + UV,
    "relocatable": THROUGH_SHELL.format('"$(dirname -- "$(realpath -- "$0")")"/\'python\'') + UV,
}
WRAPPERS = {
    "shell": "#!/bin/sh\nexport MODE=1\ngrep SigIgn /proc/self/status\n",
    "python": "#!PYTHON\nimport os\nos.environ['MODE'] = '1'\n" + PIP,
}


class Image:
    """Its `python3` has no SDK, and its `a0` is a link into a virtual environment whose SDK reports how it started."""

    def __init__(self, root, script):
        self.bin, self.work, venv = root / "bin", root / "work", root / "venv"
        subprocess.run([sys.executable, "-m", "venv", "--without-pip", venv], check=True)
        package = next(venv.glob("lib/*/site-packages")) / "flyte/_bin"
        for folder in (self.bin, self.work, package):
            folder.mkdir(parents=True)
        (package / "runtime.py").write_text(REPORT)
        (venv / "bin/a0").write_text(script.replace("PYTHON", str(venv / "bin/python")))
        (venv / "bin/a0").chmod(0o755)
        (self.bin / "a0").symlink_to(venv / "bin/a0")
        (self.bin / "python3").symlink_to(os.path.realpath(sys.executable))
        for name in ("re", "json", "signal"):
            (self.work / f"{name}.py").write_text("raise SystemExit('the working directory hides a module')")

    def run(self, *command, **variables):
        env = {"PATH": f"{self.bin}:/usr/bin:/bin", **variables}
        return subprocess.run([*command, "a0", "--name", "a b"], cwd=self.work, env=env, capture_output=True, text=True)

    def hooked(self, **variables):
        return self.run(*in_place_of_a0(HOOKS)[:3], STAND_IN, **variables)


@pytest.mark.parametrize("layout", GENERATED)
def test_the_hooks_start_in_the_process_that_a0_would_have(layout, tmp_path):
    image = Image(tmp_path, GENERATED[layout])
    hooked = image.hooked()
    assert hooked.stderr == "hooked\n"
    seen, plain = json.loads(hooked.stdout), json.loads(image.run().stdout)
    if "/bin/sh" in GENERATED[layout]:
        plain["env"] = {"PATH": plain["env"]["PATH"], "LC_CTYPE": plain["env"]["LC_CTYPE"]}  # The shell sets PWD.
    assert seen == plain


@pytest.mark.parametrize("kind", WRAPPERS)
def test_a_task_does_not_run_behind_a_wrapper(kind, tmp_path):
    hooked = Image(tmp_path, WRAPPERS[kind]).hooked()
    assert (hooked.returncode, hooked.stdout) == (127, "")
    assert _START_ERROR.search(hooked.stderr) and "is a wrapper" in hooked.stderr


def test_a_task_that_the_sdk_would_start_again_under_a_profiler_does_not_run(tmp_path):
    hooked = Image(tmp_path, GENERATED["pip"]).hooked(_F_EXEC_WRAPPER="nsys launch")
    assert (hooked.returncode, hooked.stdout) == (127, "")
    assert _START_ERROR.search(hooked.stderr) and "_F_EXEC_WRAPPER" in hooked.stderr


def test_an_app_runs_behind_a_wrapper_with_a_warning(tmp_path):
    image = Image(tmp_path, WRAPPERS["shell"])
    (image.bin / "a0").rename(image.bin / "fserve")
    done = image.run(*in_place_of_a0(HOOKS)[:3], STAND_IN, "fserve")
    assert (done.returncode, done.stdout) == (0, image.run("fserve").stdout)
    assert "reaches no bucket" in done.stderr


def test_a_missing_a0_is_a_start_error(tmp_path):
    image = Image(tmp_path, GENERATED["pip"])
    (image.bin / "a0").unlink()
    hooked = image.hooked()
    assert hooked.returncode == 127 and _START_ERROR.search(hooked.stderr.splitlines()[-1])


def test_the_real_hooks_start_the_sdk_behind_an_entry_point_that_does_not_quote(tmp_path):
    command = ["/bin/sh", "-c", "exec $@", "entry", *in_place_of_a0(HOOKS), "a0", "--help"]
    env = {"PATH": str(Path(sys.executable).parent)}
    done = subprocess.run(command, cwd=tmp_path, env=env, capture_output=True, text=True)
    assert (done.stdout.split()[:2], done.stderr) == (["Usage:", "a0"], "")


@pytest.mark.parametrize("shell", ["/bin/sh", "/bin/bash"])
@pytest.mark.parametrize("entry_point", ['PATH=/nowhere; exec "$@"', 'PATH=/nowhere; "$@"', 'eval "$@"'])
def test_the_error_of_an_entry_point_that_cannot_start_the_hooks_is_recognized(shell, entry_point):
    command = [shell, "-c", entry_point, "entry", *in_place_of_a0(HOOKS), "a0"]
    done = subprocess.run(command, env={}, capture_output=True, text=True)
    assert done.returncode in (2, 127) and _START_ERROR.search(done.stderr[:1000])


def test_the_prelude_has_the_syntax_of_old_interpreters():
    nodes = list(ast.walk(ast.parse(Path(prelude.__file__).read_text(), feature_version=(3, 4))))
    displays = [each for node in nodes if isinstance(node, ast.List | ast.Tuple) for each in node.elts]
    assert not [node for node in nodes if isinstance(node, ast.JoinedStr)]
    assert not [node for node in displays if isinstance(node, ast.Starred)]
