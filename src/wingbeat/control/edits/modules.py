"""The modules of a bundle as lists of top-level statements, and what a name in one of them can refer to."""

from __future__ import annotations

import ast
import hashlib
import sys
from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field

Chain = tuple[str, ...]
"""A dotted name."""
Place = tuple[str, ...]
"""The path of a module or package in the bundle, without `.py`."""

FUNCTIONS = (ast.FunctionDef, ast.AsyncFunctionDef)
DEFINITIONS = (*FUNCTIONS, ast.ClassDef)
COMPREHENSIONS = (ast.ListComp, ast.SetComp, ast.DictComp, ast.GeneratorExp)
_NEVER_TRUE = ("__name__ == '__main__'", "'__main__' == __name__", "TYPE_CHECKING", "typing.TYPE_CHECKING")


@dataclass(frozen=True)
class Import:
    """Runs the module `loads`, and binds `name` (or `*`) to `target`. Both are below `base` if it is relative."""

    name: str
    loads: Chain
    target: Chain
    base: Place | None = None


@dataclass(eq=False)
class Statement:
    """An `import` of several names is one statement for each."""

    module: Module = field(repr=False)
    node: ast.stmt
    names: tuple[str, ...]
    imports: tuple[Import, ...]
    """Those that bind names of the module."""

    @property
    def is_import(self) -> bool:
        return isinstance(self.node, ast.Import | ast.ImportFrom)


@dataclass(eq=False)
class Module:
    path: str
    digest: str
    """Of its syntax tree, or of its bytes if it cannot be parsed."""
    parsed: bool
    statements: list[Statement] = field(default_factory=list)
    binders: dict[str, list[Statement]] = field(default_factory=dict)

    @property
    def folder(self) -> Place:
        return tuple(self.path.split("/")[:-1])

    @property
    def place(self) -> Place:
        name = self.path.rpartition("/")[2].removesuffix(".py")
        return self.folder if name == "__init__" else (*self.folder, name)


@dataclass
class Found:
    """Everything that a dotted name may refer to."""

    values: list[tuple[Statement, Chain]] = field(default_factory=list)
    """The statements that may have bound it, each with the attributes that remain."""
    imports: list[Statement] = field(default_factory=list)
    """Those on the way."""
    modules: list[Place] = field(default_factory=list)
    external: list[str] = field(default_factory=list)
    """Its full names outside the bundle."""


def digest_of(text: str | bytes) -> str:
    return hashlib.sha256(text.encode(errors="backslashreplace") if isinstance(text, str) else text).hexdigest()


def chain_of(node: ast.AST) -> Chain:
    """Empty for any other expression."""
    if isinstance(node, ast.Attribute):
        return (*base, node.attr) if (base := chain_of(node.value)) else ()
    return (node.id,) if isinstance(node, ast.Name) else ()


def in_scope(nodes: Iterable[ast.AST]) -> Iterator[ast.AST]:
    """The nodes and those below them that run in the same scope. Of a comprehension, its target is left out."""
    pending = list(nodes)[::-1]
    while pending:
        yield (node := pending.pop())
        hidden: Sequence[ast.AST] = ()
        if isinstance(node, DEFINITIONS):
            hidden = node.body
        elif isinstance(node, ast.Lambda):
            hidden = [node.body]
        elif isinstance(node, ast.comprehension):
            hidden = [node.target]
        skipped = set(map(id, hidden))
        pending += reversed([each for each in ast.iter_child_nodes(node) if id(each) not in skipped])


def bound_names(nodes: Iterable[ast.AST]) -> list[str]:
    names = []
    for node in in_scope(nodes):
        if isinstance(node, ast.Name) and not isinstance(node.ctx, ast.Load):
            names.append(node.id)
        elif isinstance(node, ast.alias):
            names.append(node.asname or node.name.partition(".")[0])
        elif isinstance(node, (*DEFINITIONS, ast.ExceptHandler, ast.MatchAs, ast.MatchStar)) and node.name:
            names.append(node.name)
        elif isinstance(node, ast.MatchMapping) and node.rest:
            names.append(node.rest)
    return list(dict.fromkeys(names))


def imports_of(node: ast.AST, module: Module) -> Iterator[Import]:
    if isinstance(node, ast.Import):
        for alias in node.names:
            loads = tuple(alias.name.split("."))
            yield Import(alias.asname or loads[0], loads, loads if alias.asname else loads[:1])
    elif isinstance(node, ast.ImportFrom):
        source = tuple(node.module.split(".")) if node.module else ()
        base = module.folder[: max(0, len(module.folder) - node.level + 1)] if node.level else None
        for alias in node.names:
            target = source if alias.name == "*" else (*source, alias.name)
            yield Import(alias.asname or alias.name, target, target, base)


def parse_module(path: str, source: bytes) -> Module:
    try:
        tree = ast.parse(source)
        module = Module(path, digest_of(ast.dump(tree)), parsed=True)
    except (SyntaxError, ValueError, LookupError, RecursionError, MemoryError):  # It may be for a newer Python.
        return Module(path, digest_of(source), parsed=False)
    for node in _statements(tree.body):
        is_docstring = node is tree.body[0] and ast.get_docstring(tree) is not None
        names = ("__doc__",) if is_docstring else tuple(bound_names([node]))
        imports = tuple(each for inner in in_scope([node]) for each in imports_of(inner, module))
        module.statements.append(statement := Statement(module, node, names, imports))
        for name in names:
            module.binders.setdefault(name, []).append(statement)
    return module


def _statements(body: Sequence[ast.stmt]) -> Iterator[ast.stmt]:
    """A task's module is imported, and never run as a script."""
    for node in body:
        if isinstance(node, ast.If) and ast.unparse(node.test) in _NEVER_TRUE:
            yield from _statements(node.orelse)
        elif isinstance(node, ast.Import):
            yield from (ast.Import([alias]) for alias in node.names)
        elif isinstance(node, ast.ImportFrom):
            yield from (ast.ImportFrom(node.module, [alias], node.level) for alias in node.names)
        else:
            yield node


class Modules:
    """Resolves names. It finds at least what Python would, with any folder of the bundle on `sys.path`."""

    def __init__(self, sources: Mapping[str, bytes]) -> None:
        self.all = [parse_module(path, source) for path, source in sorted(sources.items())]
        self._at: dict[Place, list[Module]] = {}
        self._named: dict[str, list[Place]] = defaultdict(list)
        self._found: dict[tuple[Module, Chain], Found] = {}
        self._followed: dict[tuple[Import, Chain], Found] = {}
        self._loaded: dict[Import, list[Module]] = {}
        for module in self.all:
            for length in range(len(module.place) + 1):
                self._at.setdefault(module.place[:length], [])
            self._at[module.place].append(module)
        for place in filter(None, self._at):
            self._named[place[-1]].append(place)

    def below(self, place: Place) -> list[Module]:
        return [module for module in self.all if module.place[: len(place)] == place]

    def roots(self, each: Import) -> list[Place]:
        """The folders in which the import may find its first name."""
        return [each.base] if each.base is not None else [place[:-1] for place in self._named.get(each.loads[0], ())]

    def loaded_by(self, each: Import) -> list[Module]:
        """In the order in which they run."""
        if (modules := self._loaded.get(each)) is not None:
            return modules
        modules = self._loaded[each] = []
        for root in self.roots(each):
            for length in range(0 if each.base is not None else 1, len(each.loads) + 1):
                modules += self._at.get(root + each.loads[:length], ())
            package = root + each.loads
            if each.name == "*" and any("__all__" in module.binders for module in self._at.get(package, ())):
                modules += [module for module in self.below(package) if len(module.place) == len(package) + 1]
        return modules

    def find(self, module: Module, chain: Chain) -> Found:
        """What a global name of `module`, and its attributes, refer to."""
        if (found := self._found.get((module, chain))) is None:
            found = self._found[module, chain] = Found()
            self._in_module(module, chain, found, set())
            if chain[0] not in module.binders and not found.values:
                found.external.append(".".join(("builtins", *chain)))
        return found

    def follow(self, each: Import, attributes: Chain = ()) -> Found:
        if (found := self._followed.get((each, attributes))) is None:
            found = self._followed[each, attributes] = Found()
            self._through(each, attributes, found, set())
        return found

    def _through(self, each: Import, attributes: Chain, found: Found, seen: set[tuple[Module, Chain]]) -> None:
        chain, before = each.target + attributes, len(found.values) + len(found.modules) + len(found.external)
        for root in self.roots(each):
            if each.base is not None:
                self._in_place(root, chain, found, seen)
            else:
                self._in_place(root + chain[:1], chain[1:], found, seen)
            for module in self._at.get(root + each.target, ()) if each.name == "*" else ():
                found.imports += module.binders.get("__all__", ())
        unknown = before == len(found.values) + len(found.modules) + len(found.external)
        is_bundled_star = each.name == "*" and self.loaded_by(each)
        if each.base is None and ((unknown and not is_bundled_star) or chain[0] in sys.stdlib_module_names):
            found.external.append(".".join(chain))

    def _in_place(self, place: Place, chain: Chain, found: Found, seen: set[tuple[Module, Chain]]) -> None:
        if place not in self._at:
            return
        if not chain or chain[0] in ("__dict__", "__getattribute__", "__file__", "__path__"):
            found.modules.append(place)
            return
        for module in self._at[place]:
            self._in_module(module, chain, found, seen)
        if not any(module.place == module.folder for module in self._at[place]):  # A folder without __init__.py
            self._in_place((*place, chain[0]), chain[1:], found, seen)

    def _in_module(self, module: Module, chain: Chain, found: Found, seen: set[tuple[Module, Chain]]) -> None:
        if (module, chain) in seen or len(chain) > 32:  # Cyclic imports can make a name grow.
            return
        seen.add((module, chain))
        for statement in module.binders.get(chain[0], ()):
            if statement.is_import:
                found.imports.append(statement)
            else:
                found.values.append((statement, chain[1:]))
            for each in statement.imports:
                if each.name == chain[0]:
                    self._through(each, chain[1:], found, seen)
        for statement in module.binders.get("*", ()):
            found.imports.append(statement)
            for each in statement.imports:
                if each.name == "*":
                    self._through(each, chain, found, seen)
        if module.place == module.folder:  # Importing a submodule binds its name in the package.
            self._in_place((*module.place, chain[0]), chain[1:], found, seen)
