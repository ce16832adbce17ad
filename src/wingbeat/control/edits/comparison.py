"""Compares two bundles, and gives for each task and trace the reason why its result may differ."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass, field
from functools import cached_property

from wingbeat.control.edits.modules import FUNCTIONS, Import, Module, Statement, digest_of
from wingbeat.control.edits.program import Closure, Program, describe
from wingbeat.control.edits.verdicts import Edits, TaskEdits, Verdict
from wingbeat.control.edits.vocabulary import Reach

NAMED = 3
"""Changes in one reason."""
LINK = "link to"
"""How the digest of a link begins."""


@dataclass(frozen=True)
class Bundle:
    sources: Mapping[str, bytes]
    """The `.py` files, by path."""
    data: Mapping[str, str] = field(default_factory=dict)
    """The digests of all other files."""

    @cached_property
    def program(self) -> Program:
        return Program(self.sources)


def compare(old: Bundle, new: Bundle) -> Edits:
    if changed := _differing(old.data, new.data):
        return Edits(Verdict.of_all(f"the {'file' if len(changed) == 1 else 'files'} {_listed(changed)} changed"))
    if not (changed := _differing(old.sources, new.sources)):
        return Edits(Verdict())
    if links := [path for path, digest in new.data.items() if digest.startswith(LINK)]:
        return Edits(Verdict.of_all(f"{_listed(changed)} changed, and {links[0]} is a link, which may be imported"))
    pair = _Pair(old.program, new.program, changed)
    if unused := pair.changed_modules(lambda module: module.path in old.program.unused | new.program.unused):
        return Edits(Verdict.of_all(f"{_listed(unused)} changed, which no task imports, but a library may load"))
    defined = (s for s in pair.new.statements if isinstance(s.node, FUNCTIONS) and s.module.place)
    roots = {
        (".".join(each.module.place), each.node.name)
        for each in defined
        if isinstance(each.node, FUNCTIONS) and each.node.decorator_list
    }
    unknown = Verdict.of_all(f"{_listed(changed)} changed, and the task is not a decorated function of the bundle")
    return Edits(unknown, {root: TaskEdits((verdict,)) for root in sorted(roots) if (verdict := pair.verdict(*root))})


def isolated_traces(bundle: Bundle, module: str, name: str) -> frozenset[str]:
    """The traces of a task that see only their own inputs, and none of its variables."""
    verdict = _Pair(bundle.program, bundle.program, []).verdict(module, name)
    return frozenset(verdict.traces if verdict else ())


class _Pair:
    def __init__(self, old: Program, new: Program, files: list[str]) -> None:
        self.old, self.new, self._files = old, new, files

    def verdict(self, module: str, name: str) -> Verdict | None:
        chain = tuple(module.split("."))
        reference = Import(name, chain, (*chain, name))

        def closures(*, traces: bool = True, tasks: bool = True, settings: bool = False) -> list[Closure]:
            found = [(each, each.modules.follow(reference)) for each in (self.old, self.new)]
            return [
                program.closure(
                    [*(statement for statement, _ in task.values), *task.imports],
                    program.modules.loaded_by(reference),
                    without=frozenset(() if tasks else program.tasks) | frozenset(() if traces else program.traces),
                    settings=settings,
                )
                for program, task in found
            ]

        if not self.old.modules.follow(reference).values:
            return None
        whole = closures()
        code = self._difference(*whole)
        own = code and self._difference(*closures(traces=False, tasks=False))
        # A trace shares its process with the task, which may have stored what another task or trace returned.
        is_isolated = not own and self.old.traces and not any(each.writes for each in closures(tasks=False))
        return Verdict(
            code=code,
            settings=code or self._difference(*closures(settings=True), settings=True),
            own=own,
            traces=self._traces(*whole) if is_isolated else {},
            pickles=self._pickles,
            ambiguous=any(each.ambiguous for each in whole),
        )

    def _traces(self, old: Closure, new: Closure) -> dict[str, str]:
        """A record has only a trace's name, so namesakes are judged together."""
        sides = (self.old, old), (self.new, new)
        nested = {
            name for program, closure in sides for s in closure.statements for name in program.scans[s].code.defines
        }
        names = {each.names[0] for each in old.statements if each in self.old.traces} - nested

        def of(name: str, program: Program, closure: Closure) -> Closure:
            return program.closure([each for each in closure.statements if name in each.names], closure.entries)

        return {name: self._difference(*(of(name, *side) for side in sides)) for name in sorted(names)}

    @cached_property
    def _pickles(self) -> str:
        old, new = (each.closure(each.picklable, [s.module for s in each.picklable]) for each in (self.old, self.new))
        for each in (old, new):
            each.reaches.pop(Reach.DEFINITIONS, None)
        return self._difference(old, new)

    def _difference(self, old: Closure, new: Closure, *, settings: bool = False) -> str:
        before, after = _digests(self.old, old, settings), _digests(self.new, new, settings)
        if sorted(before.values()) != sorted(after.values()):
            return _reason(before, after, new)
        if _orders(self.old, old, before) != _orders(self.new, new, after):
            return "the order of definitions or imports changed"
        for reach in Reach:
            if (cause := new.reaches.get(reach) or old.reaches.get(reach)) and (change := self._within(reach)):
                return f"{change}, and {cause}"
        return ""

    def _within(self, reach: Reach) -> str:
        if reach is Reach.DEFINITIONS:
            return self._pickles
        if reach is Reach.SOURCE:
            files = self._files
        else:
            with_tasks = [{each.module.path for each in program.tasks} for program in (self.old, self.new)]
            spared = with_tasks[0] & with_tasks[1] if reach is Reach.SCRIPTS else set()
            files = self.changed_modules(lambda module: module.path not in spared)
        return f"{_listed(files)} changed" if files else ""

    def changed_modules(self, counts: Callable[[Module], bool]) -> list[str]:
        old, new = ({m.path: m.digest for m in each.modules.all if counts(m)} for each in (self.old, self.new))
        return _differing(old, new)


def _digests(program: Program, closure: Closure, settings: bool) -> dict[Statement, str]:
    def of(statement: Statement, is_value: bool) -> str:
        scan = program.scans[statement]
        plain = 1 if statement in program.tasks or statement in program.traces else 0
        is_read = is_value or len(getattr(statement.node, "decorator_list", ())) > plain
        extras = [scan.docstring if is_read else "", *(scan.removed if settings else ())]
        return program.digest(statement) + (digest_of(repr(extras)) if any(extras) else "")

    return {statement: of(statement, is_value) for statement, is_value in closure.statements.items()}


def _orders(program: Program, closure: Closure, digests: Mapping[Statement, str]) -> dict[str, list[str]]:
    """In which order each entry runs the statements. Where a library is imported does not matter."""

    def is_movable(each: Statement) -> bool:
        binders = each.module.binders
        is_library = each.is_import and not program.modules.loaded_by(each.imports[0]) and not program.is_effect(each)
        return is_library and "*" not in binders and len(binders[each.names[0]]) == 1

    fixed = [each for each in digests if not is_movable(each)]
    orders = {}
    for entry in closure.entries:
        positions = program.import_order(entry)[1]
        orders[entry.path] = [
            digests[s] for s in sorted(filter(positions.__contains__, fixed), key=positions.__getitem__)
        ]
    return orders


def _reason(before: Mapping[Statement, str], after: Mapping[Statement, str], new: Closure) -> str:
    known, kept = set(before.values()), set(after.values())
    added = [each for each, digest in after.items() if digest not in known]
    removed = [each for each, digest in before.items() if digest not in kept]
    # What only came or went with another edit is not the cause.
    edited = [each for each in added if describe(each) in set(map(describe, removed))] or added or removed
    if not edited:
        return "a statement was repeated or removed"
    mentioned = set(list(new.statements)[: new.mentioned])
    if direct := [each for each in edited if each in mentioned or each not in after]:
        return f"{_listed(map(describe, direct))} changed"
    return f"{_listed(map(describe, edited))} changed, which can have effects at import"


def _differing(old: Mapping[str, object], new: Mapping[str, object]) -> list[str]:
    return sorted(path for path in {*old, *new} if old.get(path) != new.get(path))


def _listed(words: Iterable[str]) -> str:
    *first, last = dict.fromkeys(words)
    if len(first) >= NAMED:
        first, last = first[:NAMED], f"{len(first) + 1 - NAMED} more"
    return f"{', '.join(first)} and {last}" if first else last
