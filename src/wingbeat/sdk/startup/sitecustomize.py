"""Patches the SDK in any Python process that a task or app starts, if that process imports it.

This folder is on their PYTHONPATH. The interpreter can be any Python 3, and its start must stay fast.
"""

import os
import sys

TYPE_CHECKING = False
if TYPE_CHECKING:
    from typing import Any

_FOLDER = os.path.dirname(os.path.abspath(__file__))
_PACKAGE = os.path.dirname(os.path.dirname(_FOLDER))
_POD_PATCHES = os.path.join(_FOLDER, "patches")
"""An app's pod has only a copy of this file, and beside it the `bundle.library` of runtime/app_patches.py."""


class _Finder:
    """Finds the package `_wingbeat`, and adds the patches to the imports of `flyte` and `socket`."""

    def find_spec(self, name: str, path: "Any" = None, target: "Any" = None) -> "Any":
        if name == "_wingbeat":
            from importlib.machinery import ModuleSpec

            package = ModuleSpec(name, None, is_package=True)
            package.submodule_search_locations = [_PACKAGE]
            return package
        if name not in ("flyte", "socket"):
            return None
        others = (each for each in sys.meta_path if not isinstance(each, _Finder) and hasattr(each, "find_spec"))
        spec: Any = next(filter(None, (each.find_spec(name, path, target) for each in others)), None)
        if spec is not None and spec.loader is not None:
            spec.loader = _Loader(spec.loader)
        return spec


class _Loader:
    def __init__(self, loader: "Any") -> None:
        self._loader = loader

    def __getattr__(self, name: str) -> "Any":
        return getattr(self._loader, name)

    def exec_module(self, module: "Any") -> None:
        module.__loader__ = module.__spec__.loader = self._loader
        self._loader.exec_module(module)
        # The attributes rule out other modules with these names.
        if os.path.exists(_POD_PATCHES):
            if hasattr(module, "TaskEnvironment"):
                _patch_in_pod()
        elif hasattr(module, "TaskEnvironment"):
            __import__("_wingbeat.sdk.task", fromlist=["require"]).require(main=False)
        elif hasattr(module, "SocketIO") and sys.version_info >= (3, 10) and "WINGBEAT_TOKEN" in os.environ:
            __import__("_wingbeat.sdk.runtime.ports", fromlist=["install"]).install()


class _BundleFinder:
    """Below a deployed task, gives the code bundle's module in place of one from the project's working copy, and
    refuses one that the bundle lacks. See runtime/working_copy.py."""

    def __init__(self) -> None:
        self._projects = os.environ["_WINGBEAT_WORKING_COPIES"].split(os.pathsep)
        self._bundle = os.environ.get("_WINGBEAT_BUNDLE_PATH", "").split(os.pathsep)
        # These may be inside the project.
        own = (*self._bundle, sys.prefix, sys.base_prefix, os.environ.get("TMPDIR"), _PACKAGE)
        self._own = [folder + "/" for folder in own if folder]

    def find_spec(self, name: str, path: "Any" = None, target: "Any" = None) -> "Any":
        later = (each for each in sys.meta_path[sys.meta_path.index(self) + 1 :] if hasattr(each, "find_spec"))
        spec: Any = next(filter(None, (each.find_spec(name, path, target) for each in later)), None)
        project = spec and spec.has_location and self._project_of(spec.origin)
        if not project:
            return spec
        from importlib.machinery import PathFinder

        bundled = PathFinder.find_spec(name, [os.path.join(each, *name.split(".")[:-1]) for each in self._bundle])
        if bundled is not None and bundled.has_location:
            return bundled
        message = (  # Not an ImportError, which the importer may take for a missing option.
            "WorkingCopyImported: a subprocess of this deployed task imports {} from an editable installation, so "
            "later edits would change what it does. The code bundle lacks that module. Deploy the task again with "
            "`--root-dir {}` and `--copy-style all`"
        )
        raise RuntimeError(message.format(spec.origin, project.rstrip("/")))

    def _project_of(self, file: str) -> str:
        """Empty for a file that is no part of a working copy."""
        for project in filter(file.startswith, self._projects):
            own = tuple(each for each in self._own if each.startswith(project))
            if not file.startswith(own) and "-packages/" not in file[len(project) :]:
                return project
        return ""


def _patch_in_pod() -> None:
    import zlib

    with open(_POD_PATCHES, "rb") as file:
        exec(zlib.decompress(file.read()), {})
    sys.modules["_wingbeat.sdk.runtime.app_patches"].install()


def _rank_modules_last() -> None:
    """In the interpreter of a Slurm job's image, move the folders of the site's modules behind the image's packages,
    and drop those for another version of Python. See slurm/environment.py."""
    entries = os.environ.get("_WINGBEAT_MODULES", "").split(os.pathsep)
    if not entries[1:] or os.path.dirname(sys.executable) != entries[0]:
        return
    import site

    own = site.getsitepackages() + [site.getusersitepackages()]  # noqa: RUF005 (for any Python 3)
    moved = [entry for entry in map(os.path.abspath, entries[1:]) if entry in sys.path and entry not in own]
    sys.path[:] = [entry for entry in sys.path if entry not in moved]
    import re  # Only now, because a module may hide parts of the standard library.

    other = re.compile("/python(?!" + "[.]".join(map(str, sys.version_info[:2])) + "/)[0-9][.][0-9]+/")
    sys.path += [entry for entry in moved if not other.search(entry + "/")]


def _import_shadowed() -> None:
    """Run the sitecustomize module that this one hides."""
    sys.path[:] = [entry for entry in sys.path if entry != _FOLDER]
    this = sys.modules.pop("sitecustomize")
    try:
        __import__("sitecustomize")
    except ImportError as error:
        if error.name != "sitecustomize":
            raise
    finally:
        sys.modules.setdefault("sitecustomize", this)


if __name__ == "sitecustomize":
    if "_WINGBEAT_WORKING_COPIES" in os.environ:
        sys.meta_path.insert(0, _BundleFinder())
    sys.meta_path.insert(0, _Finder())
    _rank_modules_last()
    _import_shadowed()
