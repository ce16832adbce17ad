"""Compares two bundles, and gives for each task and trace the reason why its result may differ."""

from __future__ import annotations

import ast
import re
import sys
from collections.abc import Collection, Iterable, Mapping, Sequence
from functools import cache, cached_property
from itertools import chain
from pathlib import PurePosixPath

from wingbeat.control.recovery.edits import vocabulary as known
from wingbeat.control.recovery.edits.effects import Effects
from wingbeat.control.recovery.edits.graph import Graph, Kind, Node, Nodes
from wingbeat.control.recovery.edits.modules import Module, Statement
from wingbeat.control.recovery.edits.order import reordered
from wingbeat.control.recovery.edits.program import LINK, Bundle, Program
from wingbeat.control.recovery.edits.reachable import Reachable
from wingbeat.control.recovery.edits.syntax import Parser, Syntax, digest_of
from wingbeat.control.recovery.edits.uses import Scan
from wingbeat.control.recovery.edits.verdicts import Edits, Ignoring, TaskEdits, Verdict
from wingbeat.control.recovery.edits.vocabulary import Reach

NAMED = 3
"""Changes in one reason."""
MAX_CHANGED_PATHS = 1000

_Skipped = frozenset[Kind]
"""The kinds of nodes that a verdict does not enter."""
_Roots = Sequence[Sequence[Node]]
"""In the old and in the new graph."""

_SKIPPED = {
    Ignoring.NOTHING: frozenset({Kind.SETTINGS}),
    Ignoring.IMAGE: frozenset({Kind.SETTINGS, Kind.IMAGE}),
    Ignoring.ENVIRONMENT: frozenset({Kind.SETTINGS, Kind.IMAGE, Kind.ENVIRONMENT}),
}
_KIND_BITS = max(Kind) + 1
"""The lowest bits tell which kinds of nodes were reached."""
_IMPORTABLE = (".so", ".pyd", ".pyc", ".pth", ".zip", ".egg", ".whl")
_IMPORTED_BY_PYTHON = sys.stdlib_module_names | {"flyte", "sitecustomize", "usercustomize"}
_OF_IMAGES = re.compile(r"(^|/)(requirements[^/]*\.txt|pyproject\.toml|(uv|poetry)\.lock|Dockerfile)$")


def compare(old: Bundle, new: Bundle) -> Edits:
    sources, data = _differing(old.sources, new.sources), _differing(old.data, new.data)
    graphs = _graphs(old, new)
    pair = _Pair(*graphs, sources, data)
    links = [path for each in (new, old) for path, digest in each.data.items() if digest.startswith(LINK)]
    importable = [path for path in data if path.endswith(_IMPORTABLE)]
    importable += [path for path in pair.unused if re.split(r"[/.]", path)[0] in _IMPORTED_BY_PYTHON]
    if not sources and not data:
        return pair.edits(Verdict(), for_all=True)
    if importable:
        return pair.edits(Verdict.of_all(_files_changed(importable)), for_all=True)
    changed = f"{_listed(sources + data)} changed"
    if links:
        return pair.edits(Verdict.of_all(f"{changed}, and {links[0]} is a link, which may lead there"), for_all=True)
    if unparsed := [module.path for graph in graphs for module in graph.entries if not module.file.parsed]:
        return pair.edits(Verdict.of_all(f"{changed}, and the server's Python cannot parse {_listed(unparsed)}"))
    otherwise = Verdict.of_all(f"{changed}, and the task is not a decorated function of the bundle")
    edits, paths = pair.edits(otherwise), {*data, *pair.unused, *_changed_folders(old, new)}
    if not paths or len(paths) > MAX_CHANGED_PATHS:
        return edits
    of_source = _Pair(*graphs, sources, [], counts_unused=False).edits(otherwise) if data or pair.unused else edits
    return Edits(edits.otherwise, edits.tasks, frozenset(paths), of_source)


def _changed_folders(old: Bundle, new: Bundle) -> set[str]:
    """See `Edits.changed_paths`. It also has the files that came or went."""
    before, after = (
        {each for path in (*bundle.sources, *bundle.data) for each in (path, *map(str, PurePosixPath(path).parents))}
        for bundle in (old, new)
    )
    differing = before ^ after
    return differing | {f"{PurePosixPath(path).parent}/" for path in differing}


def _graphs(old: Bundle, new: Bundle) -> tuple[Graph, Graph]:
    parser, nodes = Parser(), Nodes()
    scans: dict[Syntax, Scan] = {}
    programs = [Program(each, parser, scans) for each in ([old] if old == new else [old, new])]
    shared = set(programs[0].scans.values()).intersection(programs[-1].scans.values())
    libraries = {name for each in programs for name in each.used_libraries()}
    graphs = [Graph(each, Effects(each, libraries), nodes, shared) for each in programs]
    return graphs[0], graphs[-1]


class _Pair:
    """Finds what differs between the nodes that a task leads to in two graphs.

    No task walks a graph by itself. Facts, and the code at which the graphs can part, have one bit each, and one pass
    collects the bits below every node. Two sets of nodes lead to the same code if they have the same bits of code."""

    def __init__(
        self, old: Graph, new: Graph, sources: list[str], data: list[str], *, counts_unused: bool = True
    ) -> None:
        self._counts_unused = counts_unused
        self._graphs, self._sources, self._data = (old, new), sources, data
        self._orders = reordered(old, new) if sources else {}
        moved = {node for orders in self._orders.values() for node in chain(*orders)}
        marked = _forks(old, new) | moved | self._orders.keys()
        facts = dict.fromkeys(node for each in (new, old) for edges in each.edges.values() for node in edges)
        self._marked = [node for node in {**new.edges, **old.edges} if node in marked]
        self._marked += [node for node in facts if node not in old.edges and node not in new.edges]
        self._positions = {node: position for position, node in enumerate(self._marked, _KIND_BITS)}
        self._masks = dict.fromkeys(Kind, 0)
        for node, position in self._positions.items():
            self._masks[node.kind] |= 1 << position
        self._search, self._decode = cache(self._new_search), cache(self._nodes_of)
        self._reason, self._within = cache(self._find_reason), cache(self._find_within)
        self._is_reordered, self._unattributed = cache(self._find_reordered), cache(self._find_unattributed)

    def edits(self, otherwise: Verdict, *, for_all: bool = False) -> Edits:
        tasks = {}
        for statement in self._graphs[1].program.possible_tasks:
            entry = (".".join(statement.module.place), statement.names[0])
            roots = [graph.roots(*entry) for graph in self._graphs]
            if all(roots):
                before, after = self._bits(roots, _SKIPPED[Ignoring.ENVIRONMENT])
                mentions_run = bool((before | after) & self._masks[Kind.RUN])
                tasks[entry] = TaskEdits((otherwise,) if for_all else self._verdicts(roots), mentions_run)
        return Edits(otherwise, tasks)

    def _verdicts(self, roots: _Roots) -> tuple[Verdict, ...]:
        verdicts = [self._verdict(roots, skipped) for skipped in _SKIPPED.values()]
        return tuple(verdicts[:1] if verdicts.count(verdicts[0]) == len(verdicts) else verdicts)

    def _verdict(self, roots: _Roots, skipped: _Skipped) -> Verdict:
        before, after = self._bits(roots, skipped)
        code = self._difference(roots, skipped)
        own = code and self._difference(roots, skipped | {Kind.CALL})
        return Verdict(
            code=code,
            own=own,
            traces=self._traces(before | after, skipped) if code and not own else {},
            pickles=self._within(Reach.DEFINITIONS, skipped),
            ambiguous=bool((before | after) & self._masks[Kind.AMBIGUOUS]),
        )

    def _traces(self, bits: int, skipped: _Skipped) -> dict[str, str]:
        reasons: dict[str, str] = {}
        for node in self._among(bits, Kind.TRACE):
            if not reasons.get(node.label):
                reasons[node.label] = self._difference([[each.function_of(node)] for each in self._graphs], skipped)
        return reasons

    def _bits(self, roots: _Roots, skipped: _Skipped) -> list[int]:
        return [self._search(graph, skipped).of(nodes) for graph, nodes in zip(self._graphs, roots, strict=True)]

    def _new_search(self, graph: Graph, skipped: _Skipped) -> Reachable[Node]:
        """Code that leads to no node of a skipped kind has the same bits in all searches, and is searched once."""
        whole = self._search(graph, frozenset()) if skipped else None
        gates = sum(1 << kind for kind in skipped)
        at_import = self._search(graph, skipped - {Kind.CALL}) if Kind.CALL in skipped else None

        def expand(node: Node) -> tuple[int, Sequence[Node]]:
            if node.kind in skipped:
                return 0, ()
            if at_import and node.kind is Kind.ENTRY:  # A task that is called at import runs in the same process.
                return at_import.of([node]), ()
            if whole and not (bits := whole.of([node])) & gates:
                return bits, ()
            position = self._positions.get(node)
            return 1 << node.kind | (0 if position is None else 1 << position), graph.edges.get(node, ())

        return Reachable(expand)

    def _among(self, bits: int, kind: Kind) -> list[Node]:
        return self._decode(bits & self._masks[kind])

    def _nodes_of(self, bits: int) -> list[Node]:
        return [self._marked[one.start()] for one in re.finditer("1", f"{bits >> _KIND_BITS:b}"[::-1])]

    def _difference(self, roots: _Roots, skipped: _Skipped, *, unpickles: bool = True) -> str:
        before, after = self._bits(roots, skipped)
        if differing := (before ^ after) & self._masks[Kind.CODE]:
            mentioned = self._search(self._graphs[1], skipped | {Kind.ENTRY}).of(roots[1])
            return self._reason(before & differing, after & differing, mentioned & differing)
        if self._is_reordered((before | after) & (self._masks[Kind.CODE] | self._masks[Kind.ENTRY])):
            return "the order of definitions or imports changed"
        facts = (before | after) & self._masks[Kind.REACH]
        return self._unattributed(facts, skipped - {Kind.CALL}, unpickles)

    def _find_reason(self, removed: int, added: int, mentioned: int) -> str:
        old, new, direct = ({n.label: None for n in self._decode(bits)} for bits in (removed, added, mentioned))
        # What only came or went with another edit is not the cause.
        edited = [label for label in new if label in old] or list(new or old)
        if named := [label for label in edited if label in direct or label not in new]:
            return f"{_listed(named)} changed"
        return f"{_listed(edited)} changed, which can have effects at import"

    def _find_reordered(self, bits: int) -> bool:
        code = set(self._among(bits, Kind.CODE))
        orders = (self._orders[entry] for entry in self._among(bits, Kind.ENTRY))
        return any([n for n in before if n in code] != [n for n in after if n in code] for before, after in orders)

    def _find_unattributed(self, facts: int, skipped: _Skipped, unpickles: bool) -> str:
        """A change that the code can reach without mentioning it."""
        if data := [path for path in self._data if Kind.IMAGE not in skipped or not _OF_IMAGES.search(path)]:
            return _files_changed(data)
        if self._counts_unused and self.unused:
            return f"{_listed(self.unused)} changed, which no task imports"
        causes = {node.key: node.label for node in reversed(self._among(facts, Kind.REACH))}
        for reach in Reach:
            counts = reach in causes and (unpickles or reach is not Reach.DEFINITIONS)
            if counts and (change := self._within(reach, skipped)):
                return f"{change}, and {causes[reach]}"
        return ""

    def _find_within(self, reach: Reach, skipped: _Skipped) -> str:
        changed: list[str] = []
        match reach:
            case Reach.SOURCE:
                changed = self._sources
            case Reach.SCRIPTS if not any(each.program.scripts_reach_tasks() for each in self._graphs):
                changed = self._changed_modules(_SKIPPED[Ignoring.ENVIRONMENT] | {Kind.CALL})
            case Reach.EVERYTHING | Reach.SCRIPTS:
                changed = self._changed_modules(skipped)
            case Reach.DEFINITIONS:
                return self._difference([[each.picklable] for each in self._graphs], skipped, unpickles=False)
            case Reach.LIBRARY if edited := self._edited_without_mention():
                return f"{_listed(edited)} changed, which only a library can load"
        return f"{_listed(changed)} changed" if changed else ""

    def _edited_without_mention(self) -> list[str]:
        old, new = ({(s.module.path, str(s)): g.code[s] for s in g.program.unmentioned()} for g in self._graphs)
        return [node.label for name, node in new.items() if old.get(name, node) is not node]

    @cached_property
    def unused(self) -> list[str]:
        """The changed Python files that count as data files."""
        changed = self._changed_modules(frozenset())
        return [path for path in changed if any(path in each.program.unused for each in self._graphs)]

    def _changed_modules(self, skipped: _Skipped) -> list[str]:
        """Apart from their formatting. With the kind CALL, also apart from their tasks."""
        paths = set(self._sources)
        old, new = ({m.path: _contents(g, m, skipped) for m in g.entries if m.path in paths} for g in self._graphs)
        return _differing(old, new)


def _forks(old: Graph, new: Graph) -> set[Node]:
    """The code that is first on some path that only one of the graphs has."""
    forks = {node for node in old.edges.keys() ^ new.edges.keys() if node.kind is Kind.CODE}
    for graph, other in (old, new), (new, old):
        pending: list[Node] = []
        for node, edges in graph.edges.items():
            if edges != (others := other.edges.get(node, [])) and (node in other.edges or node.kind is not Kind.CODE):
                pending += set(edges).difference(others)
        seen = set(pending)
        while pending:
            if (node := pending.pop()).kind is Kind.CODE:
                forks.add(node)
            elif fresh := set(graph.edges.get(node, ())) - seen:
                seen |= fresh
                pending += fresh
    return forks


def _contents(graph: Graph, module: Module, skipped: _Skipped) -> list[object]:
    program = graph.program
    contents: list[object] = [digest_of(module.file.script) if module.file.parsed else module.file.source]
    for statement in module.statements:
        if Kind.CALL in skipped and statement in program.tasks and not graph.effects.is_effect(statement):
            continue
        if Kind.ENVIRONMENT not in skipped or not _only_describes_environment(graph, statement):
            contents += [graph.code[statement], program.scans[statement].docstring]
            contents += [node for part, node in graph.parts.get(statement, {}).items() if Kind(part) not in skipped]
    return contents


def _only_describes_environment(graph: Graph, statement: Statement) -> bool:
    """As `image = flyte.Image.from_debian_base().with_apt_packages("git")` does."""
    value = getattr(statement.node, "value", None)
    mentions = graph.program.mentions[statement]
    if not isinstance(value, ast.Call) or not mentions or graph.effects.is_effect(statement):
        return False
    return any(name in known.ENVIRONMENT_TYPES for name in mentions[0][1].external)


def _differing(old: Mapping[str, object], new: Mapping[str, object]) -> list[str]:
    return sorted(path for path in {*old, *new} if old.get(path) != new.get(path))


def _files_changed(paths: Collection[str]) -> str:
    return f"the {'file' if len(paths) == 1 else 'files'} {_listed(paths)} changed"


def _listed(words: Iterable[str]) -> str:
    *first, last = dict.fromkeys(words)
    if len(first) >= NAMED:
        first, last = first[:NAMED], f"{len(first) + 1 - NAMED} more"
    return f"{', '.join(first)} and {last}" if first else last
