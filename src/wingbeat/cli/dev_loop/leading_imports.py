"""Which libraries a file and the user's modules import before any of their code can have affected a library."""

from __future__ import annotations

import ast
import builtins
import contextlib
import functools
import os
import sys
import sysconfig
import warnings
from collections.abc import Iterable
from importlib.machinery import PathFinder
from pathlib import Path

import wingbeat
from wingbeat.machine.forkserver.stamps import site_folders

INSTALLED = tuple(f"{folder}/" for folder in (sysconfig.get_path("stdlib"), *site_folders(), *wingbeat.__path__))
_HARMLESS_MODULES = sys.stdlib_module_names - {"importlib", "os", "runpy", "site", "sys"} | {"flyte"}
_HARMLESS_NAMES = frozenset({*vars(builtins), "__file__"} - {"__import__", "eval", "exec"})

_Import = ast.Import | ast.ImportFrom


class _End(Exception):
    """What comes next is unknown, or may affect a library."""


def leading_imports(file: Path) -> list[str]:
    """The statements, in the order in which loading `file` executes them."""
    loading = _Loading(file)
    with contextlib.suppress(_End, OSError, SyntaxError, ValueError, RecursionError), warnings.catch_warnings():
        warnings.simplefilter("ignore")  # Loading the file shows them.
        for folder in reversed(file.parents):
            if (folder / "__init__.py").is_file():
                loading.run(folder / "__init__.py")
        loading.run(file)
    return loading.statements


class _Loading:
    """Follows the imports of the user's modules as Python would, and executes nothing. Its methods raise _End.

    A place is the path of a module or package without `.py`."""

    def __init__(self, main: Path) -> None:
        self._main = main
        self._visited: set[Path] = set()
        self.statements: list[str] = []

    def run(self, file: Path) -> None:
        if file in self._visited:
            return
        self._visited.add(file)
        imports, is_whole = _head(file.read_bytes())
        for node in imports:
            if isinstance(node, ast.Import):
                for alias in node.names:
                    self._import(alias.name, f"import {alias.name}")
            elif node.level:
                self._descend(file.parents[min(node.level, len(file.parents)) - 1], node.module or "", node.names)
            else:
                self._import(node.module or "", ast.unparse(node), node.names)
        if not is_whole:
            raise _End

    def _import(self, module: str, statement: str, names: Iterable[ast.alias] = ()) -> None:
        package, _, below = module.partition(".")
        if place := self._own_place(package):
            self._load(place)
            self._descend(place, below, names)
        else:
            self.statements.append(statement)

    def _descend(self, place: Path, below: str, names: Iterable[ast.alias]) -> None:
        for part in filter(None, below.split(".")):
            self._load(place := place / part)
        for each in names:
            if (place / each.name).is_dir() or (place / f"{each.name}.py").is_file():
                self._load(place / each.name)

    def _load(self, place: Path) -> None:
        if file := next(filter(Path.is_file, (place / "__init__.py", Path(f"{place}.py"))), None):
            self.run(file)
        elif not place.is_dir():
            raise _End

    def _own_place(self, package: str) -> Path | None:
        """None for a library. An installed copy of the user's package is not used."""
        if package in sys.builtin_module_names:
            return None
        for folder in self._main.parents:
            if folder.name == package and (folder / "__init__.py").is_file():
                return folder
        spec = PathFinder.find_spec(package, [*sys.path, str(self._main.parent)])
        if spec is None or package in self._main.parent.parts:
            raise _End
        places = [*(spec.submodule_search_locations or [spec.origin or ""])]
        if all(place.startswith(INSTALLED) for place in places):
            return None
        if package in sys.modules or len(places) > 1 or package == self._main.stem:
            raise _End
        return Path(os.path.abspath(places[0].removesuffix(".py")))  # noqa: PTH100


@functools.lru_cache(maxsize=1000)
def _head(source: bytes) -> tuple[list[_Import], bool]:
    """The imports above the first statement that does more than define something, and whether there is none."""
    imports: list[_Import] = []
    harmless = set(_HARMLESS_NAMES)
    for node in ast.parse(source).body:
        if isinstance(node, _Import):
            imports.append(node)
            for alias in node.names:
                module = ast.unparse(node).split()[1] if isinstance(node, ast.ImportFrom) else alias.name
                is_harmless = module.partition(".")[0] in _HARMLESS_MODULES
                (harmless.add if is_harmless else harmless.discard)(alias.asname or alias.name.partition(".")[0])
        elif not _only_defines(node, harmless):
            return imports, False
    return imports, True


def _only_defines(node: ast.stmt, harmless: set[str]) -> bool:
    """Whether it binds names, and calls only what is `harmless`, which it updates. The standard library and the SDK
    are, and so are the values that they return."""

    def is_harmless(*parts: ast.AST) -> bool:
        return all(each.id in harmless for part in parts for each in ast.walk(part) if isinstance(each, ast.Name))

    def calls_in(*parts: ast.AST | None) -> list[ast.AST]:
        return [each for part in filter(None, parts) for each in ast.walk(part) if isinstance(each, ast.Call)]

    match node:
        case ast.Pass() | ast.Expr(value=ast.Constant()) | ast.If(test=ast.Name(id="TYPE_CHECKING"), orelse=[]):
            return True
        case ast.Assign(targets=[ast.Name(id=name)]) | ast.AnnAssign(target=ast.Name(id=name)):
            verdict = is_harmless(*calls_in(node))
            (harmless.add if node.value and is_harmless(node.value) else harmless.discard)(name)
        case ast.FunctionDef() | ast.AsyncFunctionDef():
            verdict = is_harmless(*node.decorator_list, *calls_in(node.args, node.returns))
            harmless.discard(node.name)
        case ast.ClassDef():
            inside = set(harmless)
            verdict = is_harmless(*node.decorator_list, *node.bases, *node.keywords)
            verdict = verdict and all(_only_defines(each, inside) for each in node.body)
            harmless.discard(node.name)
        case _:
            return False
    return verdict
