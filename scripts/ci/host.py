"""Runs the table's commands, and checks and installs what stages need."""

from __future__ import annotations

import os
import shutil
import subprocess
import sys
import threading
from pathlib import Path

from . import cpu
from .table import Need

_SHARED = {"WINGBEAT_OPERATOR_CRDS": "crds", "WINGBEAT_KNATIVE_RELEASES": "releases"}
_INSTALL = "apt-get update -q && DEBIAN_FRONTEND=noninteractive apt-get install -qy --no-install-recommends"


class Host:
    def __init__(self, root: Path) -> None:
        self.root = root
        defaults = {"CI": "true", "UV_SYSTEM_CERTS": "1"}
        for name, folder in _SHARED.items():
            if (path := root.parent / "shared" / "kubernetes" / folder).is_dir():
                defaults[name] = str(path)
        self._variables = {**defaults, **os.environ, "DO_NOT_TRACK": "1"}
        self._problems: dict[Need, str] = {}
        self._locks: dict[Need, threading.Lock] = {}
        self._apt = threading.Lock()

    def start(self, command: str, cpu_report: Path | None = None, **variables: str) -> subprocess.Popen[str]:
        """Its `stdout` has both output streams. `cpu_report` gets its CPU seconds when it ends."""
        meter = [sys.executable, "-I", cpu.__file__, str(cpu_report)] if cpu_report else []
        return subprocess.Popen(
            [*meter, "bash", "-c", f". .ci/functions.sh; set -eo pipefail\n{command}"],
            cwd=self.root,
            env=self._variables | variables,
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            errors="replace",
        )

    def problem(self, need: Need) -> str:
        """Why the need is not met and cannot be installed, in one line; empty if it is met."""
        with self._locks.setdefault(need, threading.Lock()):
            if need not in self._problems:
                self._problems[need] = self._meet(need)
            return self._problems[need]

    def _meet(self, need: Need) -> str:
        problem = self._failure(need.check)
        if problem and need.packages:
            if os.geteuid() != 0 or not shutil.which("apt-get"):
                return f"needs {need.name}: {problem}; on Debian: sudo apt-get install {need.packages}"
            print(f"installing {need.packages}", flush=True)
            with self._apt:
                problem = self._failure(f"{_INSTALL} {need.packages}")
            problem = problem or self._failure(need.check)
        return problem and f"needs {need.name}: {problem}"

    def _failure(self, command: str) -> str:
        process = self.start(command)
        output = process.communicate()[0].strip()
        return (output.rpartition("\n")[2] or f"`{command}` failed") if process.returncode else ""
