"""An installation of the released version, made from git history and kept between benchmarks."""

from __future__ import annotations

import os
import shutil
import subprocess
import sys
from pathlib import Path

RELEASED = "722d37e"
REPOSITORY = Path(__file__).parents[1]
CACHE = Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache") / "wingbeat" / "releases"


def installation() -> Path:
    """Its `bin` folder. It needs an environment of its own: in ours, its tasks would load our SDK plugin."""
    checkout = CACHE / RELEASED
    complete = checkout / ".complete"
    if not complete.exists():
        shutil.rmtree(checkout, ignore_errors=True)
        checkout.mkdir(parents=True)
        archive = subprocess.check_output(["git", "archive", RELEASED], cwd=REPOSITORY)
        subprocess.run(["tar", "-x", "-C", checkout], input=archive, check=True)
        subprocess.run(["make", "-s", "setup", f"PYTHON={sys.executable}"], cwd=checkout, check=True)
        complete.touch()
    return checkout / ".venv" / "bin"
