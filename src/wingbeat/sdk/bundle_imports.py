"""Completes a code bundle: the project's packages come whole, with the modules that its code imports later.

The SDK bundles the modules that are loaded at submission. A task would miss the others and the data files, or find them
in an editable installation, which is the user's working copy.
"""

from __future__ import annotations

import ast
import contextlib
import functools
import importlib.machinery
import importlib.util
import re
import sys
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any, NamedTuple

from . import bundle_credentials, bundle_packages
from .needs import replace
from .runtime.distributions import SDK, SITES
from .runtime.packages import nested_packages

FEATURE = "whole packages in code bundles"
_LIST = "def flyte._code_bundle._packaging:ls_files(source_path,copy_file_detection,ignore_group,additional_files)"
NEEDS = (_LIST, *bundle_packages.NEEDS, *bundle_credentials.NEEDS)
"""No file is added unless it is screened."""
_SUFFIXES = importlib.machinery.SOURCE_SUFFIXES + importlib.machinery.EXTENSION_SUFFIXES
_DEFINITION = re.compile(rb"\n(?:@|def |async def |class )")


class _Import(NamedTuple):
    """A dotted name in an import statement. Its last part may be a module, or a name in one."""

    folder: Path | None
    """Where a relative import starts."""
    parts: tuple[str, ...]


def install() -> None:
    replace(_LIST, _completing)


def _completing(list_files: Callable[..., Any]) -> Callable[..., Any]:
    @functools.wraps(list_files)
    def ls_files(source_path: Path, copy_file_detection: str, *args: Any, **options: Any) -> Any:
        listing = list_files(source_path, copy_file_detection, *args, **options)
        root = Path(source_path).resolve()
        listed = {root / Path(each).absolute().relative_to(Path(source_path).absolute()) for each in listing[0]}
        files = _completed(listed, root) if copy_file_detection == "loaded_modules" else listed
        nested = sorted(
            x for x in bundle_packages.packages_of(files, root) if x.parent != root and _is_top_level(x, root)
        )
        nested_packages()[:] = [each.relative_to(root).as_posix() for each in nested]
        sys.path.extend({str(each.parent) for each in nested}.difference(sys.path))  # The SDK sends it to apps.
        if files == listed:
            return listing
        names = [str(each.relative_to(root)) for each in files]
        return importlib.import_module("flyte._code_bundle._utils").ls_relative_files(names, source_path)

    return ls_files


def _completed(listed: set[Path], root: Path) -> set[Path]:
    """With the rest of their packages and what they import below `root`, and so on."""
    files, fresh = set(listed), listed
    whole: set[Path] = set()
    while fresh:
        imported = _files_of({each for file in fresh for each in _imports_of(file)})
        found = {x for x in map(Path.resolve, imported) if x.is_relative_to(root) and not set(x.parts) & set(SITES)}
        for package in bundle_packages.packages_of(fresh, root) - whole:
            whole.add(package)
            found.update(bundle_packages.package_files(package, root, files))
        fresh = found - files
        files |= fresh
    return files


def _is_top_level(package: Path, root: Path) -> bool:
    """Whether the project imports it by its own name, and not as in `src.shop`."""
    if package.name not in sys.modules and ".".join(package.relative_to(root).parts) in sys.modules:
        return False
    spec = _spec_of(package.name)
    return spec is not None and package in (Path(each).resolve() for each in spec.submodule_search_locations or ())


def _imports_of(source: Path) -> Iterator[_Import]:
    try:
        tree = _parse_imports(source.read_bytes() if source.suffix == ".py" else b"")
    except (OSError, SyntaxError, ValueError, RecursionError):
        return
    for node in _statements_in(tree):
        if isinstance(node, ast.Import):
            for alias in node.names:
                yield _Import(None, tuple(alias.name.split(".")))
        elif isinstance(node, ast.ImportFrom):
            for alias in node.names:
                parts = (*(node.module.split(".") if node.module else ()), alias.name)
                if not node.level:
                    yield _Import(None, parts)
                elif node.level <= len(source.parents):
                    yield _Import(source.parents[node.level - 1], parts)


def _parse_imports(source: bytes) -> ast.AST:
    """The module up to its first definition after the last `import`, which in most files is a small part."""
    if end := _DEFINITION.search(source, source.rfind(b"import") + 1):
        with contextlib.suppress(SyntaxError):  # That line is part of a string, or follows a decorator.
            return ast.parse(source[: end.start() + 1])
    return ast.parse(source)


def _statements_in(tree: ast.AST) -> Iterator[ast.AST]:
    """At any depth. `ast.walk` would spend most of its time in expressions."""
    pending = [tree]
    while pending:
        yield (node := pending.pop())
        for field in ("body", "orelse", "finalbody", "handlers", "cases"):
            pending += getattr(node, field, ())


def _files_of(imports: set[_Import]) -> set[Path]:
    """Those of the modules, and of the packages on the way. Most imports share these, so each is looked for once."""
    files: set[Path] = set()
    names = {each.parts[0] for each in imports if each.folder is None} - {*SDK, *sys.stdlib_module_names}
    specs = {name: spec for name in names if (spec := _spec_of(name))}
    files.update(Path(spec.origin) for spec in specs.values() if spec.has_location and spec.origin)
    below = [(str(each.folder), each.parts) for each in imports if each.folder is not None]
    for each in imports:
        if each.folder is None and (spec := specs.get(each.parts[0])):
            below += [(folder, each.parts[1:]) for folder in spec.submodule_search_locations or ()]
    steps = {("/".join((top, *parts[:index])), part) for top, parts in below for index, part in enumerate(parts)}
    folders = {folder for folder in {folder for folder, _ in steps} if Path(folder).is_dir()}
    for folder, name in steps:
        if folder in folders:
            files.update(_module_files(Path(folder), name))
    return files


def _spec_of(name: str) -> importlib.machinery.ModuleSpec | None:
    """Nothing is imported to find it."""
    with contextlib.suppress(ImportError, ValueError, AttributeError):
        # Unlike `find_spec`, this does not trigger a lazy module.
        spec = object.__getattribute__(sys.modules[name], "__dict__").get("__spec__") if name in sys.modules else None
        return spec or importlib.util.find_spec(name)
    return None


def _module_files(folder: Path, name: str) -> Iterator[Path]:
    candidates = [*(folder / f"{name}{suffix}" for suffix in _SUFFIXES), folder / name / "__init__.py"]
    return filter(Path.is_file, candidates)
