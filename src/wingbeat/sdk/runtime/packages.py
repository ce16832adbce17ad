"""Makes a task import the packages of its code bundle by their own names, also from a folder such as `src`.

The SDK names a task's module by its path, as `src.shop.tasks`, so a package that imports itself as `shop` would be
loaded twice. And the children of a deployed task do not get its search path. So a task's command ends with the bundle's
packages, as in `mod src.shop.tasks instance main packages src/shop`. The SDK alone ignores those last words.
"""

from __future__ import annotations

import functools
import importlib
import os
import sys
from collections.abc import Callable
from pathlib import Path, PurePosixPath
from typing import Any

from ..needs import replace

FEATURE = "packages below the root of a code bundle"
RESOLVER = "flyte._internal.resolvers.default"
_NAME = f"def {RESOLVER}:DefaultTaskResolver.loader_args(self,task,root_dir)!"
_LOAD = f"def {RESOLVER}:DefaultTaskResolver.load_task(self,loader_args)!"
NEEDS = (_NAME, _LOAD)
_KEYWORD = "packages"


def nested_packages() -> list[str]:
    """Those of this process's bundle that are not directly in its root, as relative paths. The list is kept on the SDK,
    because this module can be imported under several names."""
    packages: list[str] = vars(importlib.import_module("flyte")).setdefault("_wingbeat_packages", [])
    return packages


def own_name(module: str) -> str:
    """`shop.tasks` for `src.shop.tasks`."""
    for package in map(PurePosixPath, nested_packages()):
        if module.startswith(".".join(package.parts) + "."):
            return module.removeprefix(".".join(package.parent.parts) + ".").removesuffix(".__init__")
    return module


def install() -> None:
    replace(_NAME, _naming)
    replace(_LOAD, _loading)


def _naming(original: Callable[..., list[str]]) -> Callable[..., list[str]]:
    @functools.wraps(original)
    def loader_args(self: Any, task: Any, root_dir: Path) -> list[str]:
        words = original(self, task, root_dir)
        packages = [each for each in nested_packages() if Path(root_dir, each).is_dir()]
        return [*words, _KEYWORD, ":".join(packages)] if packages else words

    return loader_args


def _loading(original: Callable[..., Any]) -> Callable[..., Any]:
    @functools.wraps(original)
    def load_task(self: Any, loader_args: list[str]) -> Any:
        if list(loader_args[4:5]) == [_KEYWORD]:
            nested_packages()[:] = loader_args[5].split(":")
            _import(loader_args[1])
        return original(self, loader_args)

    return load_task


def _import(module: str) -> None:
    folders = list(dict.fromkeys(str(Path(each).parent.absolute()) for each in nested_packages()))
    sys.path[:] = [*folders, *(each for each in sys.path if each not in folders)]
    sys.modules[module] = importlib.import_module(own_name(module))
    # A subprocess would find an editable installation, or nothing.
    inherited = filter(None, os.environ.get("PYTHONPATH", "").split(os.pathsep))
    os.environ["PYTHONPATH"] = os.pathsep.join(dict.fromkeys([*folders, *inherited]))
