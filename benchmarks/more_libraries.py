"""As `libraries`, for Polars, PyArrow and PyTorch. Installs them into a cached environment first.

Polars is not preloaded.
"""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path

from benchmarks.libraries import second_runs
from benchmarks.serving import Server, folder
from benchmarks.table import Row

INSTALL = Path(__file__).parents[1] / "scripts/libraries_environment.py"


def measure(*, quick: bool) -> tuple[list[Row], list[str]]:
    installed = subprocess.run([sys.executable, INSTALL, "polars"], capture_output=True, text=True)
    if installed.returncode:
        return [], [f"NOT RUN: {installed.stderr}"]
    python = Path(installed.stdout.strip())
    with folder() as home, Server(home, "--python", str(python)) as server:
        server.flyte = python.with_name("flyte")
        return second_runs(server, ["polars", "pyarrow", "torch"], 60, 1 if quick else 5), []
