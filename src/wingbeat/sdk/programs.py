"""The commands of this installation, as they are typed in the shell that reads what is printed."""

from __future__ import annotations

import shutil
import sys
from pathlib import Path

OURS = ("flyte", "wingbeat")


def program(name: str) -> str:
    """`name` where the shell finds it; else its path, when it is installed beside the Python that this runs in: whoever
    has started `.venv/bin/wingbeat` without activating that environment can paste what it prints."""
    if name not in OURS or shutil.which(name):
        return name
    beside = Path(sys.executable).with_name(name)
    return str(beside) if shutil.which(beside) else name
