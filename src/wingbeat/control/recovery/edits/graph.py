"""What depends on what in one bundle. A result can depend only on the nodes that its task leads to."""

from __future__ import annotations

import ast
import enum
from collections import Counter
from collections.abc import Collection, Hashable, Iterable, Iterator
from dataclasses import dataclass
from functools import cache, cached_property

from wingbeat.control.recovery.edits import vocabulary as known
from wingbeat.control.recovery.edits.declarations import decorators_of
from wingbeat.control.recovery.edits.effects import Effects
from wingbeat.control.recovery.edits.modules import Found, Module, Statement
from wingbeat.control.recovery.edits.program import Program
from wingbeat.control.recovery.edits.reachable import Reachable
from wingbeat.control.recovery.edits.scanner import names_own_path
from wingbeat.control.recovery.edits.syntax import DEFINITIONS, Import, Place, digest_of
from wingbeat.control.recovery.edits.uses import Mention, Part, Scan, Use, Uses, split_word
from wingbeat.control.recovery.edits.vocabulary import Reach

_CALLING = frozenset({Use.CALLED, Use.DECLARES})
_CALLS = ((), ("aio",), ("override",))
_CONDITIONAL = ("builtins.__file__", "importlib.util.find_spec", "site.", "sys.path", *known.NAMESPACES)
"""The names whose reach depends on how they are used."""
_NEEDED_STRENGTH: dict[type, int] = {ast.ClassDef: 1, ast.FunctionDef: 2, ast.AsyncFunctionDef: 2}
"""Of a word in a string, to name such a definition. See `Uses.words`."""
_ANCHORED, _LITERAL, _COMPUTED = 1, 2, 4
"""What a path is made of: a folder of the bundle, relative text, anything else."""
_DIRECT_EDGES = 16
"""A name with more binders gets a node, which its mentions share."""


class Kind(enum.IntEnum):
    SETTINGS = Part.SETTINGS.value
    """The way from a statement to that part of it, as are the next two."""
    IMAGE = Part.IMAGE.value
    ENVIRONMENT = Part.ENVIRONMENT.value
    CALL = enum.auto()
    """The way to a task or trace that is only called."""
    CODE = enum.auto()
    """A statement, its docstring, or one of its parts."""
    GROUP = enum.auto()
    """Stands for its successors."""
    ENTRY = enum.auto()
    """A module that a process, or a function, imports by itself. It leads to all effects of that import."""
    REACH = enum.auto()
    """This and the remaining kinds are facts about the code that leads to them."""
    RUN = enum.auto()
    TRACE = enum.auto()
    AMBIGUOUS = enum.auto()


@dataclass(eq=False, slots=True)
class Node:
    kind: Kind
    label: str
    key: Hashable


class Nodes(dict[tuple[Kind, str, Hashable], Node]):
    """The nodes of both graphs. Code has the same node in both exactly if it is unchanged."""

    def __missing__(self, key: tuple[Kind, str, Hashable]) -> Node:
        node = self[key] = Node(*key)
        return node


class Graph:
    """`edges` has the successors of each node of one program, except facts. It is complete once constructed."""

    def __init__(self, program: Program, effects: Effects, nodes: Nodes, shared: Collection[Scan]) -> None:
        """`shared` are the scans of both programs, whose statements need no digest."""
        self.program, self.effects, self._nodes, self._modules = program, effects, nodes, program.modules
        self.edges: dict[Node, list[Node]] = {}
        self.code: dict[Statement, Node] = {}
        self.values: dict[Statement, Node] = {}
        """For a use that can read a statement's docstring, image or environment."""
        self.parts: dict[Statement, dict[Part, Node]] = {}
        self._called: dict[Statement, Node] = {}
        self._namespaces: list[Place] = []
        self._anchored = Reachable(self._anchor)
        self._of_name = cache(self._link_name)
        self.entries = {module: self._node(Kind.ENTRY, module.path) for module in self._modules.all}
        self._runs = {module: self._node(Kind.GROUP, module.path) for module in self._modules.all}
        for module in self._modules.all:
            self._add_statements(module, shared)
        for module in self._modules.all:
            self._link_module(module)
        self._link_traces()
        for place in self._namespaces:  # The list grows meanwhile.
            self._link_namespace(place)
        self.picklable = self._group("picklable", self._picklable())

    def roots(self, module: str, name: str) -> list[Node]:
        """Where a task starts. Empty if there is no such task."""
        chain = split_word(module)
        reference = Import(name, chain, (*chain, name))
        found = self._modules.follow(reference)
        if not found.values:
            return []
        statements = [*(each for each, _ in found.values), *found.imports]
        return [*(self.code[s] for s in statements), *(self.entries[m] for m in self._modules.loaded_by(reference))]

    def function_of(self, trace: Node) -> Node:
        """Leads to what a trace can run."""
        return self._node(Kind.GROUP, "trace", trace)

    def _node(self, kind: Kind, label: str, key: Hashable = None, edges: list[Node] | None = None) -> Node:
        node = self._nodes[kind, label, key]
        if edges is not None:
            self.edges[node] = edges
        return node

    def _group(self, label: str, statements: Iterable[Statement]) -> Node:
        edges = [node for each in statements for node in (self.code[each], self.entries[each.module])]
        return self._node(Kind.GROUP, label, edges=edges)

    def _add_statements(self, module: Module, shared: Collection[Scan]) -> None:
        seen = Counter[Hashable]()
        for statement in module.statements:
            scan, label = self.program.scans[statement], str(statement)
            is_action = statement in self.program.tasks or statement in self.program.declarations.traces
            content: Hashable = statement.imports
            if not statement.is_import:
                content = scan if scan in shared else digest_of(statement.node, scan.omitted)
            imports = (*statement.imports, *statement.syntax.nested_imports)
            loaded = tuple([each.path for one in imports for each in self._modules.loaded_by(one)])
            seen[content] += 1
            code = value = self._node(Kind.CODE, label, (module.path, content, loaded, seen[content]), [])
            if scan.docstring:
                value = self._node(Kind.CODE, label, (code, scan.docstring), [code])
                if len(decorators_of(statement.node)) > is_action:
                    self.edges[code].append(value)
            if scan.parts:
                value = self._node(Kind.GROUP, label, value, [value, *self._add_parts(statement, code)])
            self.code[statement], self.values[statement] = code, value
            self._called[statement] = self._node(Kind.CALL, label, code, [code]) if is_action else code

    def _add_parts(self, statement: Statement, code: Node) -> list[Node]:
        """Returns those that count when the statement is used as a value."""
        parts = self.parts[statement] = {}
        for part, arguments in self.program.scans[statement].arguments.items():
            parts[part] = node = self._node(Kind.CODE, code.label, (code, part, digest_of(arguments)), [])
            self.edges[code].append(self._node(Kind(part), code.label, node, [node]))
        return [node for part, node in parts.items() if part is not Part.SETTINGS]

    def _link_module(self, module: Module) -> None:
        self.edges[self.entries[module]] = [self._runs[each] for each in self.program.packages_of(module)]
        runs = self.edges[self._runs[module]] = []
        if not module.file.parsed:
            runs.append(self._node(Kind.REACH, f"{module.path} cannot be parsed", Reach.SOURCE))
        for statement in module.statements:
            self._link_statement(statement)
            for each in statement.imports:
                runs += [self._runs[loaded] for loaded in self._modules.loaded_by(each)]
                runs += self._ambiguity(each)
            if self.effects.is_effect(statement):
                runs.append(self.values[statement] if self.program.scans[statement].docstring else self.code[statement])
            for part, node in self.parts.get(statement, {}).items():
                if self.effects.part_has_effects(statement, part):
                    runs.append(node)

    def _link_statement(self, statement: Statement) -> None:
        program, edges = self.program, self.edges[self.code[statement]]
        if statement.is_import:
            return
        for each in (*statement.imports, *statement.syntax.nested_imports):
            found = self._modules.follow(each)  # The import fails without it.
            edges += [self._called[s] for s in (*found.imports, *(target for target, _ in found.values))]
        for each in statement.syntax.nested_imports:
            edges += [self.entries[loaded] for loaded in self._modules.loaded_by(each)]
            edges += self._ambiguity(each)
        if statement in program.tasks:
            edges.append(self.entries[statement.module])
        edges += [self.values[each] for each in program.members.get(statement, ())]
        scan = program.scans[statement]
        edges += self._link_uses(statement, scan.code, program.mentions[statement])
        for part, uses in scan.parts.items():
            linked = self._link_uses(statement, uses, program.resolve(statement, uses))
            is_read = part is not Part.SETTINGS
            self.edges[self.parts[statement][part]] += [n for n in linked if is_read or n.kind is not Kind.REACH]

    def _ambiguity(self, each: Import) -> list[Node]:
        return [self._node(Kind.AMBIGUOUS, "")] if len(self._modules.roots(each)) > 1 else []

    def _link_uses(self, statement: Statement, uses: Uses, mentions: list[tuple[Mention, Found]]) -> list[Node]:
        edges, reaches = self._quoted(statement, uses), dict(uses.reaches)
        for mention, found in mentions:
            targets, may_reach = self._of_name(found, mention.use in _CALLING)
            edges += targets
            if may_reach:
                for reach, word in self._reaches(statement, mention, found):
                    reaches.setdefault(reach, word)
        if uses.mentions_run:
            edges.append(self._node(Kind.RUN, ""))
        for module in uses.probes:
            package = module.partition(".")[0]
            if package in self._modules.named:
                reaches.setdefault(Reach.EVERYTHING, "importlib.util.find_spec")
        if Reach.LIBRARY in reaches:  # It may look for the subclasses of what it is given.
            given = (each for mention, found in mentions if mention.use is Use.PASSED for each, _ in found.values)
            edges += [self._family(each) for each in given if each in self.program.subclasses]
        for reach, word in reaches.items():
            edges += self._reach(statement, reach, word)
        return list(dict.fromkeys(edges))

    def _link_name(self, found: Found, is_called: bool) -> tuple[list[Node], bool]:
        """Its nodes, and whether `_reaches` may have something to add."""
        edges, may_reach = [self.code[each] for each in found.imports], False
        for statement, rest in found.values:
            if statement in self.program.declarations.environments:
                is_value, may_reach = rest[:1] in (("image",), ("env_vars",)), True
            else:
                is_value = not is_called or rest[:1] not in _CALLS
                may_reach |= names_own_path(statement)
            edges.append(self.values[statement] if is_value else self._called[statement])
        edges += map(self._namespace, found.modules)
        for name in found.external:
            traits = known.traits_of(name)
            may_reach |= traits.reach is not None or name.startswith(_CONDITIONAL)
        if len(edges) > _DIRECT_EDGES:
            edges = [self._node(Kind.GROUP, "name", tuple(edges), edges)]
        return edges, may_reach

    def _reach(self, statement: Statement, reach: Reach, word: str) -> list[Node]:
        subject = "its code" if reach is Reach.LIBRARY else statement  # That is too common for a node each.
        nodes = [self._node(Kind.REACH, f"{subject} uses `{word}`", reach)]
        if reach is Reach.LIBRARY:
            nodes.append(self._named_code)
        return nodes

    def _reaches(self, statement: Statement, mention: Mention, found: Found) -> Iterator[tuple[Reach, str]]:
        for name in found.external:
            if reach := self._reach_of(statement, mention, name):
                yield reach, name.removeprefix("builtins.")
        environments = self.program.declarations.environments
        for target, rest in found.values:
            if names_own_path(target) and not mention.locates:
                yield Reach.SOURCE, "__file__"
            is_known = mention.use is Use.DECLARES or known.ENVIRONMENT_MEMBERS.intersection(rest[:1])
            is_alias = statement in environments and not rest  # Its own uses are checked.
            if target in environments and not is_known and not is_alias:
                yield Reach.EVERYTHING, ".".join(mention.chain)

    def _reach_of(self, statement: Statement, mention: Mention, name: str) -> Reach | None:
        reach = known.traits_of(name).reach
        if mention.use is Use.DECLARES:
            return None
        if not name.startswith(_CONDITIONAL):
            return reach
        if name.startswith("builtins.__file__"):
            return None if mention.locates else Reach.SOURCE
        if name in known.NAMESPACES:
            return None if mention.depth else Reach.EVERYTHING
        if name in known.SEARCH_PATH:
            return None if self._stays_in_bundle(statement) else Reach.EVERYTHING
        if name == "importlib.util.find_spec" and not (mention.use is Use.CALLED and self._probes(statement)):
            return Reach.EVERYTHING
        return reach

    def _probes(self, statement: Statement) -> bool:
        return bool(self.program.scans[statement].code.probes)

    def _stays_in_bundle(self, statement: Statement) -> bool:
        """Whether what it adds to `sys.path` is relative to a source file or to the working directory."""
        origin = self._anchored.of([statement])
        return bool(origin & _ANCHORED) or origin == _LITERAL

    def _anchor(self, statement: Statement) -> tuple[int, list[Statement]]:
        mentions, texts = self.program.mentions[statement], self.program.scans[statement].code.texts
        origin = _COMPUTED if isinstance(statement.node, DEFINITIONS) else 0
        for name in (name for _, found in mentions for name in found.external):
            if name in known.BUNDLE_FOLDERS:
                origin |= _ANCHORED
            elif name not in known.PATH_FUNCTIONS and name not in known.SEARCH_PATH:
                origin |= _COMPUTED
        for text in texts:
            origin |= _COMPUTED if text.startswith(("/", "~")) or ".." in text else _LITERAL
        return origin, [each for _, found in mentions for each, _ in found.values if each not in self.program.tasks]

    def _quoted(self, statement: Statement, uses: Uses) -> list[Node]:
        """What its strings may name."""
        binders, words, named = statement.module.binders, uses.words, []
        if not uses.evaluates.isdisjoint(known.EVALUATING["pandas"]):
            words = words | {(name,): 2 for name in self.program.query_variables}
        for chain, strength in words.items():
            if len(chain) > 1 and chain[0] in self._modules.named:
                named += [each for each, _ in self._modules.lookup(chain).values]
            if chain[0] in binders or "*" in binders:
                found = self._modules.find(statement.module, chain)
                for each, _ in found.values:
                    if strength >= _NEEDED_STRENGTH.get(type(each.node), 0):
                        named += [each, *found.imports]
        edges = [node for each in named for node in (self._called[each], self.entries[each.module])]
        return edges + self._evaluated(statement.module, uses.evaluates) if uses.evaluates else edges

    def _evaluated(self, module: Module, functions: set[str]) -> list[Node]:
        """What a text from a file or an input may name, if it is passed to these functions."""

        def is_from(table: dict[str, frozenset[str]]) -> bool:
            return any(name in self._libraries and not functions.isdisjoint(table[name]) for name in table)

        if is_from(known.EVALUATING):
            return [self._variables(module, only_objects=False)]
        return [self._variables(module, only_objects=True)] if is_from(known.FINDING_TABLES) else []

    @cached_property
    def _libraries(self) -> set[str]:
        """The top-level names of all that the bundle imports."""
        imports = (each for one in self.program.statements for each in (*one.imports, *one.syntax.nested_imports))
        return {name for each in imports for name in each.loads[:1]}

    def _variables(self, module: Module, *, only_objects: bool) -> Node:
        """Its globals, also imported ones, other than functions, classes and environments. Objects are no literals."""
        node = self._node(Kind.GROUP, "variables", (module.path, only_objects))
        if node not in self.edges:
            edges = self.edges[node] = []
            for found in (self._modules.find(module, (name,)) for name in module.binders):
                for each, _ in found.values:
                    if isinstance(each.node, DEFINITIONS) or each in self.program.declarations.environments:
                        continue
                    if not only_objects or any(isinstance(part, ast.Call | ast.Name) for part in _value_of(each)):
                        edges += [self.code[each], *(self.code[one] for one in found.imports)]
        return node

    def _namespace(self, place: Place) -> Node:
        """A module as a value: any of its attributes can be looked up."""
        node = self._node(Kind.GROUP, "namespace", place)
        if node not in self.edges:
            self.edges[node] = []
            self._namespaces.append(place)
        return node

    def _link_namespace(self, place: Place) -> None:
        edges = self.edges[self._namespace(place)]
        for statement in (each for module in self._modules.below(place) for each in module.statements):
            edges.append(self.values[statement])
            for each in statement.imports:
                edges += self._of_name(self._modules.follow(each), False)[0]

    def _family(self, base: Statement) -> Node:
        node = self._node(Kind.GROUP, "subclasses", self.code[base])
        if node not in self.edges:
            self.edges[node] = [self.code[base]]
            self.edges[node] += map(self._family, self.program.subclasses.get(base, ()))
        return node

    @cached_property
    def _named_code(self) -> Node:
        return self._group("named", self.program.named_code())

    def _picklable(self) -> Iterator[Statement]:
        """What a pickle can name: any function or class, except entry points and tasks that are only called."""
        program = self.program
        statements = [each for each in program.statements if each not in program.entry_points]
        values = {node for each in statements for node in self.edges[self.code[each]]}
        values.update(*(edges for node, edges in self.edges.items() if node.label in ("name", "namespace")))
        for each in statements:
            has_code = isinstance(each.node, DEFINITIONS) or program.scans[each].defines
            if has_code and (each not in program.tasks or self.values[each] in values):
                yield each

    def _link_traces(self) -> None:
        """A record has only a trace's name, so all functions of that name are judged together."""
        program = self.program
        names = {each.names[0] for each in program.declarations.traces}
        names.update(name for scan in program.scans.values() for name, is_trace in scan.defines.items() if is_trace)
        for statement in program.statements if names else ():
            code = self.code[statement]
            for name in names.intersection([*statement.names, *program.scans[statement].defines]):
                node = self._node(Kind.TRACE, name, (statement.module.path, code.label))
                self.edges[code].append(node)
                is_nested = statement in program.tasks and name not in statement.names
                edges = self.edges.setdefault(self.function_of(node), [])
                edges.extend(self._seen_by_nested(statement) if is_nested else [code])

    def _seen_by_nested(self, task: Statement) -> list[Node]:
        """Everything but the tasks and traces that only the task's outermost function calls."""
        inner = [(mention, found) for mention, found in self.program.mentions[task] if mention.depth > 1]
        nodes = [node for mention, found in inner for node in self._of_name(found, mention.use in _CALLING)[0]]
        return nodes + [each for each in self.edges[self.code[task]] if each.kind is not Kind.CALL]


def _value_of(statement: Statement) -> Iterator[ast.AST]:
    """The nodes of what an assignment assigns, or all of another statement."""
    return ast.walk(getattr(statement.node, "value", None) or statement.node)
