"""Makes the paths that an image's `.pth` files and editable installs name lead to the image's files.

They were recorded during the build, when the image was the root folder. A copy of this file in the environment's
site-packages runs after all other `.pth` files, and again in each fork of a zygote.
Standard library only, Python 3.10 syntax.
"""

# Importing pathlib would slow every start of Python.
# ruff: noqa: PTH110, PTH120, PTH121, PTH208
from __future__ import annotations

import os
import sys

WORK_VARIABLE = "_WINGBEAT_WORK"
"""The launch's working folder, which stands for the image's home and working folders."""
_PACKAGES = os.path.dirname(__file__)
_ENVIRONMENT = __file__.rsplit("/", 4)[0]  # <environment>/lib/python3.x/site-packages/<this file>
_TREE = f"{_ENVIRONMENT}/tree"
_recorded: dict[str, str] = {}
"""For each path that `_relocate` has returned, the one that the build recorded."""


def _homes() -> list[str]:
    import json

    with open(f"{_ENVIRONMENT}/ready.json", "rb") as file:
        workdir = json.load(file).get("workdir", "").rstrip("/")
    return [home for home in (workdir, "/root", "/home/flyte") if home]


def _relocate(path: str, homes: list[str]) -> str:
    path = found = _recorded.get(path, path)
    # setuptools and editables record single modules with or without their suffix.
    suffix = next((suffix for suffix in ("", ".py") if os.path.exists(_TREE + path + suffix)), None)
    home = next((home for home in homes if f"{path}/".startswith(f"{home}/")), "")
    if suffix is None or not path.startswith("/"):
        return path
    if home and WORK_VARIABLE in os.environ:  # As in a container, the code bundle replaces the image's files there.
        found = os.environ[WORK_VARIABLE] + path.removeprefix(home)
    elif not _is_same(path + suffix, _TREE + path + suffix):
        found = _TREE + path
    _recorded[found] = path
    return found


def _is_same(first: str, second: str) -> bool:
    try:
        return os.path.samefile(first, second)
    except OSError:
        return False


def _named_paths() -> list[str]:
    paths = []
    for name in sorted(os.listdir(_PACKAGES)):
        if name.endswith(".pth") and not name.startswith("."):
            with open(f"{_PACKAGES}/{name}", "rb") as file:
                paths += [os.path.normpath(os.fsdecode(line.rstrip())) for line in file if line.startswith(b"/")]
    return list(dict.fromkeys(paths))


def apply() -> None:
    if not os.path.exists(f"{_ENVIRONMENT}/ready.json"):  # During the build, the recorded paths are right.
        return
    homes = _homes()
    for path in _named_paths():
        if os.path.exists(_TREE + path):
            sys.path[:] = [entry for entry in sys.path if _recorded.get(entry, entry) != path]
            sys.path.append(_relocate(path, homes))
    finders = [vars(module) for name, module in list(sys.modules.items()) if name.startswith("__editable__")]
    modules = [finder.get("MAPPING", {}) for finder in finders]
    modules += [getattr(finder, "_redirections", {}) for finder in sys.meta_path]
    for mapping in modules:
        mapping.update({name: _relocate(path, homes) for name, path in mapping.items()})
    for namespaces in (finder.get("NAMESPACES", {}) for finder in finders):
        namespaces.update({name: [_relocate(path, homes) for path in paths] for name, paths in namespaces.items()})
