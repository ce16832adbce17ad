"""Installs every library that may be preloaded into a cached virtual environment, and prints its interpreter.

Arguments are further packages. Polars is not among the defaults: XGBoost and statsmodels import it if it is installed,
and are then not preloaded.
"""

from __future__ import annotations

import sys
from importlib.metadata import version
from pathlib import Path

from tool_cache import NOT_RUN, CannotBuild, virtual_environment

from wingbeat.machine.forkserver.libraries import FORK_SAFE

DISTRIBUTIONS = {"sklearn": "scikit-learn", "PIL": "pillow"}


def interpreter(*more: str) -> Path:
    """Raises CannotBuild."""
    packages = [f"flyte=={version('flyte')}", *sorted(DISTRIBUTIONS.get(name, name) for name in FORK_SAFE)]
    return virtual_environment("libraries", [*packages, *more]) / "bin/python"


if __name__ == "__main__":
    try:
        print(interpreter(*sys.argv[1:]))
    except CannotBuild as error:
        print(error, file=sys.stderr)
        sys.exit(NOT_RUN)
