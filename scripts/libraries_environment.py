"""Installs every library that may be preloaded into a cached virtual environment, and prints its interpreter."""

from __future__ import annotations

import sys
from importlib.metadata import version
from pathlib import Path

from tool_cache import NOT_RUN, CannotBuild, virtual_environment

from wingbeat.machine.forkserver.libraries import FORK_SAFE

DISTRIBUTIONS = {"sklearn": "scikit-learn", "PIL": "pillow"}


def interpreter() -> Path:
    """Raises CannotBuild."""
    packages = [f"flyte=={version('flyte')}", *sorted(DISTRIBUTIONS.get(name, name) for name in FORK_SAFE)]
    packages.append("polars")  # Not preloaded; the benchmarks compare it with those that are.
    return virtual_environment("libraries", packages) / "bin/python"


if __name__ == "__main__":
    try:
        print(interpreter())
    except CannotBuild as error:
        print(error, file=sys.stderr)
        sys.exit(NOT_RUN)
