"""Installations of released versions, made from git history and kept between benchmarks."""

from __future__ import annotations

import os
import shutil
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path

from tests.compatibility.releases import COMMITS
from uv import find_uv_bin

RELEASED = "0.1.0.post1"
REPOSITORY = Path(__file__).parents[1]
CACHE = Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache") / "wingbeat" / "releases"
_TOOL_BIN = "tools/wingbeat/bin"


def installation() -> Path:
    """Its `bin` folder. It needs an environment of its own: in ours, its tasks would load our SDK plugin."""

    def set_up(checkout: Path) -> None:
        subprocess.run(["make", "-s", "setup", f"PYTHON={sys.executable}"], cwd=checkout, check=True)

    commit = short_hash(RELEASED)
    return _prepared(commit, CACHE / commit, set_up) / ".venv" / "bin"


def wheel_installation(release: str) -> Path:
    """The `bin` folder of `install_wheel` for a version or a commit."""
    commit = short_hash(release)
    return _prepared(commit, CACHE / f"{commit}-wheel", lambda checkout: install_wheel(checkout, checkout)) / _TOOL_BIN


def install_wheel(source: Path, target: Path) -> Path:
    """Build the wheel and install it below `target` as a user would, without development packages. Returns `bin`."""
    uv("build", "--wheel", "--python", sys.executable, "--out-dir", target / "dist", source)
    (wheel,) = (target / "dist").glob("*.whl")
    # The client imports an app's module, and so FastAPI.
    packages = ("--with", "fastapi", "--constraints", source / "requirements.lock", wheel)
    options = ("--python", sys.executable, "--compile-bytecode")
    uv("tool", "install", *options, *packages, UV_TOOL_DIR=target / "tools", UV_TOOL_BIN_DIR=target / "commands")
    return target / _TOOL_BIN


def uv(*arguments: str | Path, **variables: Path) -> None:
    environment = {"UV_SYSTEM_CERTS": "1", **os.environ, **{name: str(path) for name, path in variables.items()}}
    done = subprocess.run([find_uv_bin(), *arguments], env=environment, cwd="/", capture_output=True, text=True)
    if done.returncode:
        raise RuntimeError(f"uv {arguments[0]} exited with {done.returncode}:\n{done.stderr[-3000:]}")


def name_of(release: str) -> str:
    """For results: the version of a released commit, otherwise its hash."""
    commit = short_hash(release)
    return next((version for version, full in COMMITS.items() if full.startswith(commit)), commit)


def short_hash(release: str) -> str:
    """Of a version, or of anything that git takes for a commit."""
    commit = COMMITS.get(release, release)
    command = ["git", "rev-parse", "--verify", "--short=7", f"{commit}^{{commit}}"]
    return subprocess.check_output(command, cwd=REPOSITORY, text=True).strip()


def _prepared(commit: str, checkout: Path, prepare: Callable[[Path], object]) -> Path:
    complete = checkout / ".complete"
    if not complete.exists():
        shutil.rmtree(checkout, ignore_errors=True)
        checkout.mkdir(parents=True)
        archive = subprocess.check_output(["git", "archive", commit], cwd=REPOSITORY)
        subprocess.run(["tar", "-x", "-C", checkout], input=archive, check=True)
        prepare(checkout)
        complete.touch()
    return checkout
