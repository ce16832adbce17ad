"""One bundle's scanned statements, and the roles of its modules and definitions."""

from __future__ import annotations

import ast
import re
from collections.abc import Collection, Iterable, Iterator, Mapping
from dataclasses import dataclass, field
from functools import cached_property
from typing import TypeVar

from wingbeat.control.recovery.edits import vocabulary as known
from wingbeat.control.recovery.edits.declarations import Declarations, decorators_of
from wingbeat.control.recovery.edits.modules import Found, Module, Modules, Statement
from wingbeat.control.recovery.edits.scanner import Scanner
from wingbeat.control.recovery.edits.syntax import Chain, Import, Parser, Syntax, block_of, chain_of, imports_of
from wingbeat.control.recovery.edits.uses import Mention, Scan, Use, Uses, split_word

T = TypeVar("T")

LINK = "link to"
"""How the digest of a link begins."""
_DOTTED = re.compile(r"\b[^\W\d]\w*(?:[.:]\w+)*")
_IMPORTED = re.compile(r"(?:\bimport|-m) ([\w.]+)|\bfrom ([\w.]+) import\b|\b(\w+)\.py\b")
_PROSE = (".md", ".rst", ".lock", "pyproject.toml", "PKG-INFO", "SOURCES.txt")
_NOTHING = Scan()


@dataclass(frozen=True)
class Bundle:
    sources: Mapping[str, bytes]
    """The `.py` files, by path."""
    data: Mapping[str, str] = field(default_factory=dict)
    """The digests of all other files."""
    texts: Mapping[str, str | None] = field(default_factory=dict, compare=False)
    """The contents of the text files, which may name code. None for one that is too large to search."""


class Program:
    """The Python files of one bundle. It shares the scans of unchanged statements with the other, through `scans`."""

    def __init__(self, bundle: Bundle, parser: Parser, scans: dict[Syntax, Scan]) -> None:
        texts = [text for path, text in bundle.texts.items() if not path.endswith(_PROSE)]
        self._texts, self._has_unsearched_text = [text for text in texts if text], None in texts
        self.modules = Modules(bundle.sources, parser)
        self.declarations = Declarations(self.modules)
        self.tasks = self.declarations.tasks
        self.statements = [each for module in self.modules.all for each in module.statements]
        self.scans = {each: self._scan(each, scans) for each in self.statements}
        self.mentions = {each: self.resolve(each, scan.code) for each, scan in self.scans.items()}
        """Those of each statement's code, without its parts."""
        self.members = self._users(Use.REGISTERS)
        """The routes and commands of each entry point."""
        self.subclasses = self._users(Use.INHERITED)
        self.entry_points = self.declarations.entry_points.union(*self.members.values())
        self.task_modules = {each.module for each in self.tasks}

    def _scan(self, statement: Statement, scans: dict[Syntax, Scan]) -> Scan:
        if statement.is_import:
            return _NOTHING
        scan, meaning = scans.get(statement.syntax), self.declarations.meaning
        if scan is None or any(meaning(statement, *name) != before for name, before in scan.meanings.items()):
            scan = scans[statement.syntax] = Scanner(statement, self.declarations).scan
        return scan

    def resolve(self, statement: Statement, uses: Uses) -> list[tuple[Mention, Found]]:
        return [(each, self.modules.find_in(statement, each.chain, each.is_global)) for each in uses.mentions]

    def _users(self, use: Use) -> dict[Statement, list[Statement]]:
        users: dict[Statement, list[Statement]] = {}
        for statement, mentions in self.mentions.items():
            for mention, found in mentions:
                if mention.use is use:
                    for target, _ in found.values:
                        users.setdefault(target, []).append(statement)
        return users

    @cached_property
    def possible_tasks(self) -> list[Statement]:
        """Also the functions under a decorator that may apply `env.task`."""
        decorated = [each for each in self.statements if decorators_of(each.node) and each.module.place]
        mentions = (each for scan in self.scans.values() for each in scan.code.mentions)
        wraps_task = any(each.chain[-1] == "task" and (each.depth or each.use is not Use.DECLARES) for each in mentions)

        def may_make_task(mention: Mention, found: Found) -> bool:
            if mention.depth or mention.use not in (Use.DECORATES, Use.MAKES_DECORATOR):
                return False
            return wraps_task if found.values else not all(known.traits_of(name).pure for name in found.external)

        return [s for s in decorated if s in self.tasks or any(may_make_task(*each) for each in self.mentions[s])]

    @cached_property
    def _found_elsewhere(self) -> set[Found]:
        """What the parts and the script blocks mention."""
        found: set[Found] = set()
        for statement, scan in self.scans.items():
            for uses in scan.parts.values():
                found.update(each for _, each in self.resolve(statement, uses))
        for module in self.modules.all:
            chains = {chain_of(node) for each in module.file.script for node in ast.walk(each)}
            found.update(self.modules.find(module, chain) for chain in chains if chain)
        return found

    def used_libraries(self) -> set[Chain]:
        """The mentioned names outside the bundle, with their prefixes."""
        found = self._found_elsewhere.union(each for mentions in self.mentions.values() for _, each in mentions)
        chains = map(split_word, {name for each in found for name in each.external})
        return {chain[: end + 1] for chain in chains for end in range(len(chain))}

    def unmentioned(self) -> list[Statement]:
        """What no task, entry point or script mentions, even indirectly. Only a name from elsewhere leads to it."""
        edges = {s: {each for _, found in self.mentions[s] for each, _ in found.values} for s in self.statements}
        roots = self.tasks | self.entry_points | {s for each in self._found_elsewhere for s, _ in each.values}
        roots.update(s for s in self.statements if s.is_import or not s.names or s.names[0].startswith("__"))
        roots.update(s for s in self.statements if self._mentions_task(s) or s in self.declarations.environments)
        used = _closure(roots, edges)
        return [each for each in self.statements if each not in used]

    @cached_property
    def imported(self) -> dict[Module, set[Module]]:
        """What each module can import directly: its packages, and also in its functions and its script block."""
        imported = {}
        for module in self.modules.all:
            imports = [each for s in module.statements for each in (*s.imports, *s.syntax.nested_imports)]
            imports += imports_of(block_of(module.file.script, nested=True), module.folder)
            imported[module] = set(self.packages_of(module)).union(*map(self.modules.loaded_by, imports))
        return imported

    def packages_of(self, module: Module) -> list[Module]:
        """What runs when the module is imported by its full name, ending with itself."""
        return [*self.modules.loaded_by(Import("", module.place, module.place, ())), module]

    def importers_of(self, modules: Iterable[Module]) -> set[Module]:
        """Direct and indirect ones, and the modules themselves."""
        importers: dict[Module, set[Module]] = {module: set() for module in self.modules.all}
        for module, imported in self.imported.items():
            for each in imported:
                importers[each].add(module)
        return _closure(modules, importers)

    @cached_property
    def unused(self) -> set[str]:
        """The Python files that neither import a task nor are imported with one. A library may load them by path."""
        used = _closure(self.importers_of(self.task_modules or {s.module for s in self.possible_tasks}), self.imported)
        return {module.path for module in self.modules.all if module not in used}

    @cached_property
    def _strings(self) -> set[str]:
        scans = (each for each in self.scans.values() if each is not _NOTHING)
        return set().union(*(uses.texts for each in scans for uses in (each.code, *each.parts.values())))

    @cached_property
    def query_variables(self) -> set[str]:
        """The names that any string or data file marks as in `x > @LIMIT`."""
        if self._has_unsearched_text:
            return {name for each in self.statements if each not in self.tasks for name in each.names}
        return set(re.findall(r"@(\w+)", "\n".join([*self._strings, *self._texts])))

    def scripts_reach_tasks(self) -> bool:
        """Whether another program may run a task's function: a script imports its module, or a text names that."""
        if self._has_unsearched_text or self.importers_of(self.task_modules) - self.task_modules:
            return True
        names = {each.place[-1] for each in self.task_modules if each.place}
        words = {"".join(each) for each in _IMPORTED.findall("\n".join([*self._strings, self._text_with(names)]))}
        if "-m" in self._strings:  # Its argument may be computed.
            return True
        return any(names.intersection(split_word(word)) for word in words | {s for s in self._strings if ":" in s})

    def named_code(self) -> Iterator[Statement]:
        """What the strings and data files name, so that a library could load it."""
        text = self._text_with(self.modules.named)
        whole = self.modules.named if self._has_unsearched_text else map("".join, _IMPORTED.findall(text))
        scripts = {f"{each}." for each in whole}
        with_tasks = _closure(self.task_modules, self.imported)
        loose = set(self.modules.all) - with_tasks
        starters = {s.module for m in loose for s in m.statements if self._mentions_task(s)}
        for word in sorted({*self._strings, *_DOTTED.findall(text), *scripts}):
            chain = split_word(word.rstrip(".:"))
            if chain[0] not in self.modules.named:
                continue
            found = self.modules.lookup(chain)
            statements = [each for each, _ in found.values]
            for module in (each for place in found.modules for each in self.modules.below(place)):
                # A plain word is rarely meant as a module, unless that has no other use.
                if module not in starters and (module in loose or not word.isidentifier()):
                    statements += [each for each in module.statements if not each.is_import]
            yield from (each for each in statements if each not in self.tasks and each not in self.entry_points)

    def _text_with(self, names: Collection[str]) -> str:
        """The data files that have one of these names anywhere. Most tables have none, and need no slow search."""
        return "\n".join(text for text in self._texts if any(name in text for name in names))

    def _mentions_task(self, statement: Statement) -> bool:
        return any(each in self.tasks for _, found in self.mentions[statement] for each, _ in found.values)


def _closure(roots: Iterable[T], edges: Mapping[T, set[T]]) -> set[T]:
    found = set(roots)
    pending = list(found)
    while pending:
        fresh = edges[pending.pop()] - found
        found |= fresh
        pending += fresh
    return found
