"""Which Pythons this computer has, for environments of other versions than the server's own."""

from __future__ import annotations

import json
import os
import platform
import re
import subprocess
import sys
from collections.abc import Callable, Iterator, Mapping
from functools import lru_cache
from pathlib import Path

import msgspec
from uv import find_uv_bin

from wingbeat.images.failures import BuildFailed
from wingbeat.machine.launch.variables import user_home

_NAME = re.compile(r"python3(\.\d+)?")
_PROGRAM = "import json, platform, sys; print(json.dumps([platform.python_version(), sys.base_prefix]))"
_SITE_PROGRAM = """
import json, platform, site, sys
user = [site.getusersitepackages()] if site.ENABLE_USER_SITE else []
folders = [entry for entry in sys.path if entry in site.getsitepackages() + user]
print(json.dumps([sys._base_executable, platform.python_version(), folders]))
"""
OLDEST = (3, 10)
"""Older ones cannot have the SDK."""
_SERVER_PATH = "_WINGBEAT_SERVER_PATH"
_SERVER_HOME = "_WINGBEAT_SERVER_HOME"
_UV_PYTHONS = ".local/share/uv/python"
_FETCH_SECONDS = 300
_COMPILE = {"UV_COMPILE_BYTECODE": "1"}
"""Sandboxes cannot store the standard library's bytecode."""


class Python(msgspec.Struct, frozen=True, order=True):
    path: str
    version: str
    """`3.12.1`"""

    @property
    def minor(self) -> str:
        return ".".join(self.version.split(".")[:2])


def installed(minor: str = "") -> list[Python]:
    """Every usable one (of a minor version), the newest first; each installation once. The server's own comes before
    its equals."""
    found: dict[str, Python] = {}
    for path in candidates():
        # Asking an interpreter takes a while, and most say in their name what they are.
        named = _NAME.fullmatch(Path(os.path.realpath(path)).name)
        if minor and named and named[1] and f"3{named[1]}" != minor:
            continue
        version, prefix = _look(str(path))
        if version and tuple(int(part) for part in version.split(".")[:2]) >= OLDEST:
            found.setdefault(prefix, Python(str(path), version))
    return sorted(found.values(), key=lambda python: [int(p) for p in re.findall(r"\d+", python.version)], reverse=True)


def find(minor: str) -> Python | None:
    """One of this minor version (`3.12`): the server's own, which needs no asking, else the newest."""
    own = Python(_own(), platform.python_version())
    if own.minor == minor:
        return own
    return next((python for python in installed(minor) if python.minor == minor), None)


def choose(minor: str, *, environ: Mapping[str, str], say: Callable[[str], None]) -> Python:
    """One of this minor version: installed here, or else fetched by uv where it can be. Raises BuildFailed, which
    lists what there is."""
    found = find(minor)
    if found is not None:
        return found
    if not may_fetch():
        raise BuildFailed(missing(minor), "PythonNotFound")
    say(f"Python {minor} is not installed; fetching it with uv")
    words = _fetch(minor, environ)
    _look.cache_clear()
    found = find(minor)
    if found is not None:
        return found
    raise BuildFailed(f"{missing(minor)}\nuv could not fetch one: {words}", "PythonNotFound")


def describe(interpreter: str) -> tuple[Python, tuple[str, ...]]:
    """The installation behind an interpreter, and the interpreter's site-packages folders. Raises BuildFailed."""
    try:
        done = subprocess.run([interpreter, "-c", _SITE_PROGRAM], capture_output=True, text=True, timeout=60, cwd="/")
        path, version, folders = json.loads(done.stdout.strip().rpartition("\n")[2])
    except (OSError, ValueError, subprocess.TimeoutExpired) as error:
        raise BuildFailed(f"{interpreter} is not a working Python interpreter: {error}", "PythonNotFound") from error
    return Python(path, version), tuple(folders)


def links(path: Path) -> Iterator[Path]:
    """The path, and each that its symbolic links lead through."""
    for _ in range(20):
        yield path
        if not os.path.islink(path):  # noqa: PTH114 (raises nothing)
            return
        path = Path(os.path.normpath(path.parent.resolve() / path.readlink()))


def installation(path: str) -> tuple[Path, ...]:
    """The prefixes that a sandbox needs to run this interpreter."""
    return tuple(link.parent.parent for link in links(Path(path)))


def is_too_old(minor: str) -> bool:
    return tuple(int(part) for part in minor.split(".")) < OLDEST


def may_fetch() -> bool:
    """Whether uv may download a Python that is not here."""
    return os.environ.get("UV_PYTHON_DOWNLOADS", "").lower() not in ("never", "manual", "false", "0")


def missing(minor: str) -> str:
    """That there is no Python of this version, which there are, and what to do."""
    versions = list(dict.fromkeys(python.minor for python in installed()))
    version = tuple(int(part) for part in versions[0].split(".")) if versions else (3, 12)
    return (
        f"Python {minor} is not installed on this machine; available: "
        f"{', '.join(versions) or 'none that can be used'}. Install it (apt-get install python{minor}-venv, pyenv "
        f"install {minor} or uv python install {minor}), or use an available version: "
        f"flyte.Image.from_debian_base(python_version={version})"
    )


def _fetch(minor: str, environ: Mapping[str, str]) -> str:
    """What uv says of it."""
    try:
        done = subprocess.run(
            [find_uv_bin(), "python", "install", "--no-progress", "--no-bin", minor],
            capture_output=True,
            text=True,
            timeout=_FETCH_SECONDS,
            # Some networks swallow what they do not allow.
            env={**environ, "NO_COLOR": "1", "UV_HTTP_TIMEOUT": "15", "UV_HTTP_RETRIES": "1", **_COMPILE},
            cwd="/",
        )
    except subprocess.TimeoutExpired:
        return f"timed out after {_FETCH_SECONDS} s"
    except OSError as error:
        return str(error)
    return " ".join(done.stderr.split())[-1000:]


def _own() -> str:
    return str(getattr(sys, "_base_executable", sys.executable))


def managed_folder() -> Path:
    """Where uv installs the Pythons that it fetches."""
    return Path(os.environ.get("UV_PYTHON_INSTALL_DIR") or Path.home() / _UV_PYTHONS)


def search_variables() -> dict[str, str]:
    """With these, a builder finds the interpreters that this process finds, although its own variables differ."""
    names = {_SERVER_PATH: "PATH", _SERVER_HOME: "HOME", "PYENV_ROOT": "PYENV_ROOT"}
    return {name: os.environ[source] for name, source in names.items() if source in os.environ}


def candidates() -> Iterator[Path]:
    """Every interpreter that an environment may be built on."""
    yield Path(_own())
    for root in _managers_folders():
        yield from filter(_is_executable, (folder / "bin" / "python3" for folder in _entries(root)))
    path = (os.environ.get("PATH", ""), "/usr/local/bin", "/usr/bin", os.environ.get(_SERVER_PATH, ""))
    for entry in dict.fromkeys(os.pathsep.join(path).split(os.pathsep)):
        folder = Path(entry)
        if entry.startswith("/") and folder.name != "shims":
            yield from filter(_is_executable, (file for file in _entries(folder) if _NAME.fullmatch(file.name)))


def _managers_folders() -> Iterator[Path]:
    """Where pyenv and uv keep their Pythons. A builder's HOME is the account's, which need not be the server's, so
    both of them search both."""
    named = (os.environ.get(_SERVER_HOME) or os.environ.get("HOME"), user_home())
    homes = [Path(home) for home in dict.fromkeys(named) if home]
    pyenv, uv = os.environ.get("PYENV_ROOT"), os.environ.get("UV_PYTHON_INSTALL_DIR")
    yield from [Path(pyenv, "versions")] if pyenv else [home / ".pyenv/versions" for home in homes]
    yield from [Path(uv)] if uv else [home / _UV_PYTHONS for home in homes]


def _entries(folder: Path) -> list[Path]:
    """Empty if it is missing or unreadable, like the folders in variables that were inherited from another user."""
    try:
        return sorted(folder.iterdir())
    except OSError:
        return []


def _is_executable(path: Path) -> bool:
    return os.access(path, os.X_OK)


@lru_cache(maxsize=256)
def _look(path: str) -> tuple[str, str]:
    """Version and installation; empty where it does not run."""
    try:
        done = subprocess.run([path, "-I", "-c", _PROGRAM], capture_output=True, text=True, timeout=30, cwd="/")
        version, prefix = json.loads(done.stdout)
    except (OSError, ValueError, subprocess.TimeoutExpired):
        return "", ""
    return str(version), str(prefix)
