"""Installs the virtual environment of tests/frameworks into the tool cache, and prints its path."""

from __future__ import annotations

import sys
from importlib.metadata import version
from pathlib import Path

from tool_cache import NOT_RUN, CannotBuild, virtual_environment

PLUGINS = ("dask", "ray", "spark", "pytorch", "polars")


def environment() -> Path:
    """The locked SDK with Flyte's plugins of the same version, and without Wingbeat. Raises CannotBuild."""
    sdk = version("flyte")
    packages = [f"flyte=={sdk}", *(f"flyteplugins-{name}=={sdk}" for name in PLUGINS)]
    packages += ["scikit-learn", "pandas", "pyarrow", "kubernetes"]
    return virtual_environment("frameworks", packages)


if __name__ == "__main__":
    try:
        print(environment())
    except CannotBuild as error:
        print(error)
        sys.exit(NOT_RUN)
