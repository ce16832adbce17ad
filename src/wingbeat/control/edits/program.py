"""The statements that a task's result can depend on: those it mentions, and those that act when it is imported."""

from __future__ import annotations

import ast
import sys
from collections import deque
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass, field
from functools import cache, cached_property

from wingbeat.control.edits import vocabulary as known
from wingbeat.control.edits.modules import (
    DEFINITIONS,
    FUNCTIONS,
    Import,
    Module,
    Modules,
    Statement,
    bound_names,
    chain_of,
    digest_of,
    in_scope,
)
from wingbeat.control.edits.uses import Declarations, Mention, Scanner, Use
from wingbeat.control.edits.vocabulary import Reach

_HARMLESS_DUNDERS = ("__all__", "__author__", "__doc__", "__version__")
_CLASS_HOOKS = frozenset({"__init_subclass__", "__class_getitem__"})
_CALLS = ((), ("aio",), ("override",))


@dataclass
class Closure:
    """Closed under mentions and imports."""

    statements: dict[Statement, bool] = field(default_factory=dict)
    """Nearest first. True for one that is used as a value, whose docstring can then be read."""
    mentioned: int = 0
    """How many of them are needed without the code that runs at import."""
    entries: dict[Module, None] = field(default_factory=dict)
    """The modules that a process, or a function, imports by itself."""
    reaches: dict[Reach, str] = field(default_factory=dict)
    """Each with its cause, as a clause."""
    writes: bool = False
    """Of the mentioned ones."""
    ambiguous: bool = False
    """Whether an import has several candidates, so that the order of `sys.path` matters."""


class Program:
    """The Python files of one bundle. A statement outside a closure cannot change what the closure computes."""

    def __init__(self, sources: Mapping[str, bytes]) -> None:
        self.modules = Modules(sources)
        self.declarations = Declarations(self.modules)
        self.statements = [each for module in self.modules.all for each in module.statements]
        self.tasks = set(filter(self.declarations.is_task, self.statements))
        self.traces = set(filter(self.declarations.is_trace, self.statements))
        self.scans = {each: Scanner(each, self.modules, self.declarations) for each in self.statements}
        self._effects: dict[Statement, bool] = {}
        self._edges = cache(self._edges_of)
        self.digest = cache(self._digest)
        self.import_order = cache(self._import_order)

    def closure(
        self,
        roots: Iterable[Statement],
        entries: Iterable[Module],
        *,
        without: frozenset[Statement] = frozenset(),
        settings: bool = False,
    ) -> Closure:
        """`without` are not entered when they are only called. With `settings`, those count as code."""
        closure, pending = Closure(), deque((each, False) for each in roots)
        closure.entries.update(dict.fromkeys(entries))
        self._extend(closure, pending, without, settings)
        closure.mentioned = len(closure.statements)
        closure.writes = any(self.scans[each].code.writes for each in closure.statements)
        done: set[Module] = set()
        while fresh := [m for entry in closure.entries for m in self.import_order(entry)[0] if m not in done]:
            for module in dict.fromkeys(fresh):
                done.add(module)
                if not module.parsed:
                    closure.reaches.setdefault(Reach.SOURCE, f"{module.path} cannot be parsed")
                closure.ambiguous |= any(len(self.modules.roots(i)) > 1 for s in module.statements for i in s.imports)
                pending.extend((each, True) for each in module.statements if self.is_effect(each))
            self._extend(closure, pending, frozenset(), settings)
        return closure

    @cached_property
    def picklable(self) -> list[Statement]:
        """What a pickle can name: any function or class, except a task that is only called."""
        mentions = (each for scan in self.scans.values() for each in scan.code.mentions)
        values = {statement for each in mentions for statement, is_value in self._targets(each) if is_value}
        has_code = (s for s in self.statements if isinstance(s.node, DEFINITIONS) or self.scans[s].code.defines)
        return [each for each in has_code if each not in self.tasks or each in values]

    @cached_property
    def unused(self) -> set[str]:
        """The Python files that neither import a task nor are imported with one. A library may load them by path."""
        imported = {module: set(self.import_order(module)[0]) for module in self.modules.all}
        for statement, scan in self.scans.items():
            imported[statement.module].update(m for each in scan.code.imports for m in self.modules.loaded_by(each))
        with_tasks = {each.module for each in self.tasks}
        pending = [module for module, others in imported.items() if others & with_tasks]
        used = set(pending)
        while pending:
            pending += (fresh := imported[pending.pop()] - used)
            used |= fresh
        return {module.path for module in self.modules.all if module not in used}

    def _extend(
        self, closure: Closure, pending: deque[tuple[Statement, bool]], without: frozenset[Statement], settings: bool
    ) -> None:
        while pending:
            statement, is_value = pending.popleft()
            is_new = statement not in closure.statements
            closure.statements[statement] = closure.statements.get(statement, False) or is_value
            if not is_new:
                continue
            for edges in (self._edges(statement, False), self._edges(statement, True))[: 1 + settings]:
                pending.extend(each for each in edges.statements.items() if each[1] or each[0] not in without)
                closure.entries |= edges.entries
                closure.reaches = edges.reaches | closure.reaches
                closure.ambiguous |= edges.ambiguous

    def _edges_of(self, statement: Statement, settings: bool) -> Closure:
        """What the statement, or its settings, add to a closure."""
        uses, edges = self.scans[statement].settings if settings else self.scans[statement].code, Closure()
        edges.entries = dict.fromkeys(each.module for each in uses.quoted)
        if statement in self.tasks:
            edges.entries[statement.module] = None
        for each in uses.imports:
            edges.entries |= dict.fromkeys(self.modules.loaded_by(each))
            edges.ambiguous |= len(self.modules.roots(each)) > 1
            found = self.modules.follow(each)  # The import fails without it.
            edges.statements |= dict.fromkeys([*found.imports, *(target for target, _ in found.values)], False)
        edges.statements |= dict.fromkeys(uses.quoted, False)
        for target, is_value in (each for mention in uses.mentions for each in self._targets(mention)):
            edges.statements[target] = edges.statements.get(target, False) or is_value
        for reach, word in () if settings else self._reaches(statement):
            edges.reaches.setdefault(reach, f"{describe(statement)} uses `{word}`")
        return edges

    def _targets(self, mention: Mention) -> Iterator[tuple[Statement, bool]]:
        found = mention.found
        yield from ((each, False) for each in found.imports)
        for statement, rest in found.values:
            yield statement, mention.use not in (Use.CALLED, Use.DECLARES) or rest[:1] not in _CALLS
        pending, seen = list(found.modules), set(found.modules)
        while pending:  # A module as a value: any of its attributes can be looked up.
            for statement in (s for module in self.modules.below(pending.pop()) for s in module.statements):
                yield statement, True
                for each in statement.imports:
                    imported = self.modules.follow(each)
                    yield from ((target, True) for target in (*imported.imports, *(s for s, _ in imported.values)))
                    pending += [place for place in imported.modules if place not in seen]
                    seen.update(imported.modules)

    def _reaches(self, statement: Statement) -> Iterator[tuple[Reach, str]]:
        uses = self.scans[statement].code
        yield from uses.reaches.items()
        for mention in uses.mentions:
            for name in mention.found.external:
                word = name.removeprefix("builtins.")
                yield from ((reach, word) for reach, names in known.REACHES.items() if names.match(name))
                is_namespace = name in ("builtins.vars", "builtins.locals", "builtins.dir") and mention.eager
                # A folder that is relative to the file is in the bundle.
                leaves = known.SEARCH_PATH.match(name) and all(each.chain != ("__file__",) for each in uses.mentions)
                if name in known.GATEWAYS or is_namespace or leaves:
                    yield Reach.EVERYTHING, word
            for target, rest in mention.found.values:
                is_known = mention.use is Use.DECLARES or known.ENVIRONMENT_MEMBERS.intersection(rest[:1])
                if target in self.declarations.environments and not is_known and not self._is_clone(statement, rest):
                    yield Reach.EVERYTHING, ".".join(mention.chain)

    def _is_clone(self, statement: Statement, attributes: tuple[str, ...]) -> bool:
        """Another name for an environment, whose own uses are checked."""
        return statement in self.declarations.environments and not attributes

    def is_effect(self, statement: Statement) -> bool:
        """Whether running it may do more than bind its names."""
        if statement not in self._effects:
            self._effects[statement] = True  # For a class that derives from its namesake
            self._effects[statement] = self._is_effect(statement)
        return self._effects[statement]

    def _is_effect(self, statement: Statement) -> bool:
        if any(name[:2] == name[-2:] == "__" and name not in _HARMLESS_DUNDERS for name in statement.names):
            return True
        if statement.is_import:
            return self._is_imported_for_effect(statement, statement.imports[0])
        if any(
            self.modules.loaded_by(each) or self._is_imported_for_effect(statement, each) for each in statement.imports
        ):
            return True
        uses = self.scans[statement].code
        return uses.acts or not all(self._is_inert(each) for each in uses.mentions if each.eager)

    def _is_imported_for_effect(self, statement: Statement, each: Import) -> bool:
        if each.base is not None or self.modules.loaded_by(each):
            return False
        if each.loads[0] in sys.stdlib_module_names or each.loads[0] == "flyte":
            return each.loads[0] == "__future__"
        is_aliased = isinstance(statement.node, ast.Import) and statement.node.names[0].asname
        return not is_aliased and not any(used[: len(each.loads)] == each.loads for used in self._used_libraries)

    @cached_property
    def _used_libraries(self) -> set[tuple[str, ...]]:
        uses = (each for scan in self.scans.values() for each in (scan.code, scan.settings))
        return {tuple(name.split(".")) for each in uses for one in each.mentions for name in one.found.external}

    def _is_inert(self, mention: Mention) -> bool:
        found, use = mention.found, mention.use
        if use is Use.DECLARES or (use is Use.HELD and not any(rest for _, rest in found.values)):
            return True
        if use not in (Use.HELD, Use.READ) and (found.modules or not all(map(known.PURE.match, found.external))):
            return False
        if use in (Use.DECORATES, Use.MAKES_DECORATOR):
            depth = 1 if use is Use.DECORATES else 2
            return all(not rest and _only_wraps(s.node, depth) and not self.is_effect(s) for s, rest in found.values)
        if use is Use.INHERITED:
            return all(not rest and self._is_plain_base(each) for each, rest in found.values)
        return not any(each in self._active for each, _ in found.values)

    def _is_plain_base(self, statement: Statement) -> bool:
        node = statement.node
        if not isinstance(node, ast.ClassDef) or _CLASS_HOOKS.intersection(bound_names(node.body)):
            return False
        keywords = (self.modules.find(statement.module, chain_of(each.value) or ("",)) for each in node.keywords)
        return not self.is_effect(statement) and not any(found.values for found in keywords)

    @cached_property
    def _active(self) -> set[Statement]:
        """The statements whose values may change something when they are called or read."""
        users: dict[Statement, list[Statement]] = {}
        pending = []
        for statement, scan in self.scans.items():
            mentions = [each for each in scan.code.mentions if each.use is not Use.DECLARES]
            is_pure = all(not m.found.modules and all(map(known.PURE.match, m.found.external)) for m in mentions)
            if scan.code.acts_later or not is_pure or statement in self.tasks:
                pending.append(statement)
            for target, _ in (value for each in mentions for value in each.found.values):
                users.setdefault(target, []).append(statement)
        active = set(pending)
        while pending:
            fresh = [each for each in users.get(pending.pop(), ()) if each not in active]
            active.update(fresh)
            pending += fresh
        return active

    def _digest(self, statement: Statement) -> str:
        """It covers which files the imports find."""
        imports = (*statement.imports, *self.scans[statement].code.imports)
        loaded = [[module.path for module in self.modules.loaded_by(each)] for each in imports]
        return digest_of(f"{statement.module.path} {loaded} {ast.dump(statement.node)}")

    def _import_order(self, entry: Module) -> tuple[list[Module], dict[Statement, int]]:
        """The modules that importing `entry` runs, and the position of each of their statements."""
        modules: dict[Module, None] = {}
        positions: dict[Statement, int] = {}

        def run(module: Module) -> None:
            if module not in modules:
                modules[module] = None
                for statement in module.statements:
                    for each in statement.imports:
                        for loaded in self.modules.loaded_by(each):
                            run(loaded)
                    positions[statement] = len(positions)

        for each in (*self.modules.loaded_by(Import("", entry.place, entry.place, ())), entry):
            run(each)
        return list(modules), positions


def _only_wraps(node: ast.stmt, depth: int) -> bool:
    """Whether calling it only defines functions and returns one, which does the same if `depth` is 2."""
    if not isinstance(node, ast.FunctionDef) or node.decorator_list or not node.body:
        return False
    *inner, last = node.body
    if not isinstance(last, ast.Return) or not isinstance(last.value, ast.Name):
        return False
    if depth > 1:
        return [getattr(each, "name", "") for each in inner] == [last.value.id] and _only_wraps(inner[0], depth - 1)
    calls = (each for each in in_scope(inner) if isinstance(each, ast.Call))
    decorators = (d for each in inner if isinstance(each, FUNCTIONS) for d in each.decorator_list)
    return (
        all(isinstance(each, FUNCTIONS) for each in inner)
        and all(isinstance(each, ast.Call) for each in decorators)
        and all(chain_of(each.func)[-1:] == ("wraps",) for each in calls)
    )


def describe(statement: Statement) -> str:
    if statement.is_import:
        return f"the import of `{'.'.join(statement.imports[0].loads) or '*'}` in {statement.module.path}"
    if len(statement.names) == 1:
        return f"`{statement.names[0]}`"
    return f"the top-level code of {statement.module.path}"
