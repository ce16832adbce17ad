"""Makes the SDK's commands import a file that is in a package as a module of that package, installed or not.

The SDK alone loads it as a script, in which neither a relative import nor one of its own package works.
"""

from __future__ import annotations

import functools
import glob
import importlib
import importlib.util
import os
import re
import sys
from importlib.machinery import PathFinder
from pathlib import Path
from types import ModuleType, SimpleNamespace
from typing import Any

from ..bundle_packages import SOURCE_FOLDER, package_of
from ..needs import replace
from ..runtime.distributions import read_or_empty

FEATURE = "client modules of packages"
_FILE = "property flyte.cli._common:ObjectsPerFileGroup.objs"
_FOLDERS = "value flyte._utils.module_loader:importlib"
NEEDS = (
    _FILE,
    _FOLDERS,
    "def flyte.cli._common:ObjectsPerFileGroup._filter_objects(module)",
    "attribute flyte.cli._common:ObjectsPerFileGroup._objs",
    "attribute flyte.cli._common:ObjectsPerFileGroup.filename",
    "def flyte._initialize:get_init_config",
)
_OPTIONS = ("run_args", "deploy_args", "serve_args", "build_args")
_IMPORT = re.compile(rb"^[ \t]*(?:from|import)[ \t]+(\w+|\.)", re.MULTILINE)
_RELATIVE = "."


def install() -> None:
    replace(_FILE, _loading_modules)
    replace(_FOLDERS, lambda _: SimpleNamespace(util=importlib.util, import_module=_import_by_path))


def _root() -> Path:
    return Path(importlib.import_module("flyte._initialize").get_init_config().root_dir).absolute()


def _loading_modules(original: Any) -> property:
    import click

    def objs(self: Any) -> Any:
        if self._objs is None:
            file = Path(os.path.abspath(self.filename))  # noqa: PTH100 (it keeps links)
            try:
                module = _import(file, _root_for(file, self))
            except (ImportError, SyntaxError, NameError, AttributeError, TypeError, ValueError) as error:
                message = f"Failed to load {self.filename}: {type(error).__name__}: {error}"
                raise click.ClickException(message) from error
            if module:
                if not (found := self._filter_objects(module)):
                    raise click.ClickException(f"No objects found in {self.filename}")
                self._objs = found
        return original.fget(self)

    return property(objs)


def _root_for(file: Path, command: Any) -> Path:
    """The current folder is no root for a package that is around it or beside it, and that imports itself."""
    root, package = _root(), package_of(file)
    options = next((getattr(command, name) for name in _OPTIONS if hasattr(command, name)), None)
    if package is None or root in package.parents or options is None or options.root_dir:
        return root
    if not _names_imported_in(file.parent, glob.escape(file.name)) & {package.name, _RELATIVE}:
        return root
    if _is_module_in(package.name, package) or _is_module_in(package.name, file.parent):
        return root
    options.root_dir = str(package.parent)
    return package.parent


def _import_by_path(name: str) -> ModuleType:
    """For `flyte deploy --all` and `--recursive`, which name a file by its path below the root."""
    file = _root() / f"{name.replace('.', '/')}.py"
    return (_import(file, _root()) if file.is_file() else None) or importlib.import_module(name)


def _import(file: Path, root: Path) -> ModuleType | None:
    """None if the file is in no package below `root`, or its package has the name of another."""
    package = package_of(file, root)
    if package is None or file.suffix != ".py":
        return None
    imported = _names_imported_in(package.parent if package.parent.name == SOURCE_FOLDER else package, "**/*.py")
    top = root / package.relative_to(root).parts[0]
    if top.name in imported and package.name not in imported:  # As in `from src.shop import rates`
        package = top
    parts = file.relative_to(package.parent).with_suffix("").parts
    if any("." in part for part in parts) or not _make_importable(package, file):
        return None
    if any(_is_module_in(name, file.parent) and not _find(name) for name in imported - {_RELATIVE}):
        sys.path.append(str(file.parent))  # Its modules import each other as scripts do.
    module = importlib.import_module(".".join(parts).removesuffix(".__init__"))
    # The SDK looks for an app in the module that has the name of its path, and would load the file again.
    sys.modules.setdefault(".".join(file.relative_to(root).with_suffix("").parts), module)
    return module


def _make_importable(package: Path, file: Path) -> bool:
    """It takes the place of an installed copy of itself. Outside `src`, it never hides another module."""
    is_regular = (package / "__init__.py").exists()
    if not is_regular and _is_module_in(package.name, package):
        return False
    found = _find(package.name)
    folders = [Path(each).resolve() for each in found.submodule_search_locations or ()] if found else []
    if package.resolve() in folders:
        return True
    is_in_source = package.parent.name == SOURCE_FOLDER and package.name not in sys.stdlib_module_names
    is_ours = is_in_source or any((each / file.relative_to(package)).exists() for each in folders)
    if package.name in sys.modules or (found and found.origin and not (is_ours and is_regular)):
        return False
    sys.path.insert(0, str(package.parent))
    return True


def _find(name: str) -> Any:
    try:
        return importlib.util.find_spec(name)
    except ValueError:  # It is loaded, and has no spec.
        return None


def _is_module_in(name: str, folder: Path) -> bool:
    return PathFinder.find_spec(name, [str(folder)]) is not None


@functools.cache
def _names_imported_in(folder: Path, pattern: str) -> set[str]:
    """The first name of each import statement. By the text, since a file that is never loaded may not parse."""
    return {name.decode() for file in folder.glob(pattern) for name in _IMPORT.findall(read_or_empty(str(file)))}
