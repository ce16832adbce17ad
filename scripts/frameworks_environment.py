"""Installs the virtual environment of tests/frameworks into the tool cache, and prints its path."""

from __future__ import annotations

import subprocess
import sys
from importlib.metadata import version
from pathlib import Path

from tool_cache import NOT_RUN, CannotBuild, alone_in, cached, last_line

PLUGINS = ("dask", "ray", "spark", "pytorch", "polars")


def environment() -> Path:
    """The locked SDK with Flyte's plugins of the same version, and without Wingbeat. Raises CannotBuild."""
    sdk = version("flyte")
    packages = [f"flyte=={sdk}", *(f"flyteplugins-{name}=={sdk}" for name in PLUGINS)]
    packages += ["scikit-learn", "pandas", "pyarrow", "kubernetes"]
    folder = cached("frameworks", sys.version, *packages)
    venv = folder / "env"
    with alone_in(folder):
        if not (folder / "complete").exists():
            for step in (["venv", "--clear", venv], ["uv", "pip", "install", "-q", "--python", venv, *packages]):
                result = subprocess.run([sys.executable, "-m", *step], capture_output=True, text=True)
                if result.returncode:
                    raise CannotBuild(f"cannot install Flyte's plugins: {last_line(result.stderr)}")
            (folder / "complete").touch()
    return venv


if __name__ == "__main__":
    try:
        print(environment())
    except CannotBuild as error:
        print(error)
        sys.exit(NOT_RUN)
