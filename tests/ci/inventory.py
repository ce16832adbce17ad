"""Which stages run which tests. `python -m tests.ci.inventory` prints that, a line for each test.

The stages' commands run in a shell in which `pytest` only records its arguments and no other program exists. Tests are
then collected once for each set of variables, and pytest's own filters apply the arguments.
"""

import argparse
import json
import os
import shutil
import subprocess
import sys
import tempfile
from collections import defaultdict
from pathlib import Path

import pytest
from _pytest.mark import deselect_by_keyword, deselect_by_mark
from scripts.ci.table import load
from tests.support.stages import stage_of

DRY_RUN = r"""
PATH=/dev/null
command_not_found_handle() { :; }
isolated() { "$@"; }
contained() { "$@"; }
unprivileged() { "$@"; }
pytest() { /usr/bin/env -0 -u PWD -u SHLVL -u _; printf '\1'; printf '%s\0' "$@"; printf '\2'; }
.venv/bin/pytest() { pytest "$@"; }
make() { "$0" -n "$@" | while read -r line; do [[ $line != .venv/bin/pytest\ * ]] || eval "$line"; done; }
"""


def parse(arguments):
    """An unknown option is an error, because it could leave tests out."""
    parser = argparse.ArgumentParser("a stage's pytest")
    parser.add_argument("paths", nargs="*", default=["."])
    parser.add_argument("--ignore", action="append", default=[])
    parser.add_argument("-x", action="store_true")
    for name in ("-m", "-k", "--stage", "-n", "-p", "-r", "--timeout", "--maxprocesses"):
        parser.add_argument(name, default="")
    return parser.parse_intermixed_args(arguments)


def calls_of(root, stage):
    """The variables and the arguments of each."""
    command = [shutil.which("bash"), "--norc", "-c", DRY_RUN + stage.run, shutil.which("make")]
    for call in subprocess.check_output(command, cwd=root, env={}, text=True).split("\2")[:-1]:
        variables, arguments = (part.split("\0")[:-1] for part in call.split("\1"))
        yield tuple(sorted(variables)), [word for word in arguments if word]


def stages_by_test(root):
    """Optional stages do not count. A file of tests that nothing collects is listed by its path."""
    calls = defaultdict(list, {(): []})
    for stage in load(root / ".ci" / "stages.toml").stages.values():
        for variables, arguments in () if stage.optional else calls_of(root, stage):
            calls[variables].append((stage.name, arguments))
    found = defaultdict(set)
    for variables, group in calls.items():
        for test, stages in _collect(root, variables, group).items():
            found[test] |= set(stages)
    files = {str(path.relative_to(root)) for top in ("tests", "examples") for path in (root / top).rglob("test_*.py")}
    return found | {file: set() for file in files - {test.partition("::")[0] for test in found}}


def _collect(root, variables, calls):
    files = {path.partition("::")[0] for _, arguments in calls for path in parse(arguments).paths if variables}
    with tempfile.TemporaryDirectory() as folder:
        (exchange := Path(folder, "json")).write_text(json.dumps(calls))
        env = os.environ | dict(pair.split("=", 1) for pair in variables) | {"INVENTORY": str(exchange)}
        env["PYTHONPATH"] = str(Path(__file__).parents[2])
        command = [sys.executable, "-m", "pytest", "--co", "-q", "-p", "no:cacheprovider", "-p", "tests.ci.inventory"]
        done = subprocess.run([*command, *sorted(files)], cwd=root, env=env, capture_output=True, text=True)
        assert done.returncode == 0, done.stdout[-3000:] + done.stderr
        return json.loads(exchange.read_text())


@pytest.hookimpl(tryfirst=True)
def pytest_collection_finish(session):
    config, exchange = session.config, Path(os.environ["INVENTORY"])
    found = {item.nodeid: [] for item in session.items}
    for stage, arguments in json.loads(exchange.read_text()):
        given = parse(arguments)
        inside, outside = _prefixes(given.paths), _prefixes(given.ignore)
        items = [
            x for x in session.items if (name := f"{x.nodeid}[").startswith(inside) and not name.startswith(outside)
        ]
        config.option.markexpr, config.option.keyword = given.m, given.k
        deselect_by_mark(items, config)
        deselect_by_keyword(items, config)
        for item in items:
            if not given.stage or stage_of(item) == given.stage:
                found[item.nodeid].append(stage)
    exchange.write_text(json.dumps(found))


def _prefixes(paths):
    return tuple("" if path == "." else path.rstrip("/") + end for path in paths for end in ("/", "::", "["))


if __name__ == "__main__":
    for test, stages in sorted(stages_by_test(Path.cwd()).items()):
        print(f"{test}\t{' '.join(sorted(stages)) or 'NO STAGE'}")
