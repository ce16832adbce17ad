"""Runs the tests that need nothing but this checkout. With `--quick`, it runs only the fast ones that start no server,
and with other arguments, pytest with those. Nothing is retried.

A run is split into parts that run at the same time, because each spends much of its time waiting for processes that it
started. The output of the first part appears at once, that of the others when they end.
"""

from __future__ import annotations

import contextlib
import os
import subprocess
import sys
import tempfile
from collections.abc import Sequence
from pathlib import Path

ROOT = Path(__file__).parent.parent
PYTEST = (sys.executable, "-m", "pytest")
ELSEWHERE = ("postgresql", "ha", "slow", "browser", "oidc", "s3", "kubernetes", "podman", "install", "helm", "node")
"""Marks of tests that have stages of their own in `.ci/run`."""
PARTS = (
    ("tests/conformance", "tests/contract"),
    ("tests/apps", "tests/dataplane", "tests/docs"),
    ("tests/cli", "tests/golden", "tests/faults", "tests/images", "tests/backup"),
)
"""What is in none of them is one more part. They are balanced by the times in `.ci/results/default`."""
QUICK_PARTS = (
    ("tests/control",),
    (
        *("tests/engine", "tests/scheduling", "tests/execution", "tests/resources", "tests/database", "tests/logs"),
        *("tests/stores", "tests/plugins/pod", "tests/plugins/operators", "tests/apps/knative"),
    ),
)


def main(arguments: Sequence[str]) -> int:
    os.environ.pop("PYTHONDONTWRITEBYTECODE", None)  # Hundreds of processes would compile the same modules.
    if list(arguments) == ["--quick"]:
        return run_parts(QUICK_PARTS)
    if arguments:
        return abs(subprocess.run([*PYTEST, *arguments], cwd=ROOT).returncode)
    return run_parts([*PARTS, [f"--ignore={path}" for part in PARTS for path in part]])


def run_parts(parts: Sequence[Sequence[str]]) -> int:
    options = ["-p", "no:cacheprovider", "-m", " and ".join(f"not {mark}" for mark in ELSEWHERE)]
    first, *others = ([*PYTEST, *options, *part] for part in parts)
    with contextlib.ExitStack() as stack:
        running = []
        for command in others:
            output = stack.enter_context(tempfile.TemporaryFile("w+"))
            process = subprocess.Popen(command, cwd=ROOT, stdout=output, stderr=subprocess.STDOUT)
            stack.callback(process.terminate)
            running.append((process, output))
        codes = [subprocess.run(first, cwd=ROOT).returncode]
        for process, output in running:
            codes.append(process.wait())
            output.seek(0)
            print(output.read(), flush=True)
        return max(map(abs, codes))


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
