"""Which statements may do more than bind their names when their module is imported."""

from __future__ import annotations

import ast
import re
import sys
from collections.abc import Iterable
from functools import cache, cached_property

from wingbeat.control.recovery.edits import vocabulary as known
from wingbeat.control.recovery.edits.modules import Found, Statement
from wingbeat.control.recovery.edits.program import Program
from wingbeat.control.recovery.edits.reachable import Reachable
from wingbeat.control.recovery.edits.syntax import FUNCTIONS, Chain, Import, block_of, bound_names, callee_of, chain_of
from wingbeat.control.recovery.edits.uses import Mention, Part, Use

_HARMLESS_DUNDERS = ("__all__", "__author__", "__doc__", "__version__")
_UNDERSTOOD = frozenset({Use.DECLARES, Use.REGISTERS})
_STORED = frozenset({Use.HELD, Use.SUBSCRIPTED})
_NOT_CALLED = _STORED | {Use.READ}
_USES_LOGGING_STATE = re.compile(
    rb"(?i:handler)|isEnabledFor|getEffectiveLevel|\.level\b|addFilter|logging\.(?:config|root)|(?:dict|file)Config"
    rb"|RecordFactory|setLoggerClass"
)


class Effects:
    """A statement is an effect unless everything that it evaluates is known to be harmless. That includes the user's
    code that a harmless library may call meanwhile: its arguments, and the special methods of classes."""

    def __init__(self, program: Program, used_libraries: set[Chain]) -> None:
        """`used_libraries` are those of both bundles, since an import whose last use was removed gains no effect."""
        self._program, self._used_libraries = program, used_libraries
        self._effects: dict[Statement, bool] = {}
        self._is_inert, self._has_hooks = cache(self._judge_use), cache(self._find_hooks)
        self._active = Reachable(self._activity)
        self._hooked = Reachable(self._hooks)
        self._constructs = Reachable(self._enumeration)

    def is_effect(self, statement: Statement) -> bool:
        if statement not in self._effects:
            self._effects[statement] = True  # For a class that derives from its namesake
            self._effects[statement] = self._is_effect(statement)
        return self._effects[statement]

    def part_has_effects(self, statement: Statement, part: Part) -> bool:
        uses = self._program.scans[statement].parts[part]
        return part is not Part.SETTINGS and (uses.acts or not self._are_inert(self._program.resolve(statement, uses)))

    def is_imported_for_effect(self, statement: Statement, each: Import) -> bool:
        if each.base is not None or self._program.modules.loaded_by(each):
            return False
        if each.loads[0] in sys.stdlib_module_names or each.loads[0] == "flyte":
            return each.loads[0] == "__future__"
        is_aliased = isinstance(statement.node, ast.Import) and statement.node.names[0].asname
        return not (is_aliased or each.loads in self._used_libraries or known.traits_of(".".join(each.loads)).pure)

    def _is_effect(self, statement: Statement) -> bool:
        for name in statement.names:
            if name[:2] == name[-2:] == "__" and name not in _HARMLESS_DUNDERS:
                return True
        if statement.is_import:
            return self.is_imported_for_effect(statement, statement.imports[0])
        for each in statement.imports:
            if self._program.modules.loaded_by(each) or self.is_imported_for_effect(statement, each):
                return True
        if statement in self._console_logging:
            return False
        if self._program.scans[statement].code.acts or not self._are_inert(self._program.mentions[statement]):
            return True
        return self._calls_hooks(statement)

    @cached_property
    def _console_logging(self) -> set[Statement]:
        """The calls of `logging.basicConfig`, if all only decide what is printed, and no code can notice them."""
        calls = {
            statement
            for statement, mentions in self._program.mentions.items()
            if any("logging.basicConfig" in found.external for _, found in mentions)
        }
        if not calls or not all(map(self._only_sets_up_console, calls)):
            return set()
        return set() if any(_USES_LOGGING_STATE.search(x.file.source) for x in self._program.modules.all) else calls

    def _only_sets_up_console(self, statement: Statement) -> bool:
        match statement.node:
            case ast.Expr(value=ast.Call(args=[], keywords=keywords)):
                values = [each.value for each in keywords if each.arg in ("level", "format", "datefmt", "style")]
                is_plain = all(isinstance(each, ast.Constant) or chain_of(each) for each in values)
                mentions = self._program.mentions[statement]
                others = [each for each in mentions if each[1].external != ["logging.basicConfig"] or each[1].values]
                is_the_call = all(mention.use is not Use.CALLED for mention, _ in others)
                return len(values) == len(keywords) and is_plain and is_the_call and self._are_inert(others)
        return False

    def _are_inert(self, mentions: Iterable[tuple[Mention, Found]]) -> bool:
        return all(self._is_inert(mention.use, found) for mention, found in mentions if not mention.depth)

    def _judge_use(self, use: Use, found: Found) -> bool:
        if use in _UNDERSTOOD:
            return True
        if use not in _NOT_CALLED and not _is_pure(found):
            return False
        if not found.values:
            return True
        statements = [each for each, _ in found.values]
        if any(rest for _, rest in found.values):
            is_applied = use in (Use.DECORATES, Use.MAKES_DECORATOR, Use.INHERITED)
            return not is_applied and not self._is_active(statements)
        if use in _STORED:
            return use is Use.HELD or not self._hooked.of(statements)
        if use in (Use.DECORATES, Use.MAKES_DECORATOR):
            depth = 1 if use is Use.DECORATES else 2
            return all(_only_wraps(each.node, depth) and not self.is_effect(each) for each in statements)
        if use is Use.INHERITED:
            return all(map(self._is_plain_base, statements))
        return not self._is_active(statements)

    def _is_plain_base(self, statement: Statement) -> bool:
        return isinstance(statement.node, ast.ClassDef) and not (
            self._has_hooks(statement) or self.is_effect(statement)
        )

    def _calls_hooks(self, statement: Statement) -> bool:
        """Whether it has a library build a class, which may call the hooks of that class and of its fields' types."""
        if not any(each.bases or each.decorator_list or each.keywords for each in _classes(statement)):
            return False
        is_enumeration_with_methods = self._constructs.of([statement]) == 0b11
        return bool(self._hooked.of([statement])) or (is_enumeration_with_methods and self._is_active([statement]))

    def _hooks(self, statement: Statement) -> tuple[int, list[Statement]]:
        """Whether it defines a class with hooks, and the types and aliases that it is made of."""
        if isinstance(statement.node, FUNCTIONS):
            return 0, []
        eager = (found for mention, found in self._program.mentions[statement] if not mention.depth)
        return self._has_hooks(statement), [each for found in eager for each, _ in found.values]

    def _find_hooks(self, statement: Statement) -> bool:
        for node in _classes(statement):
            chains = (chain_of(each.value) or ("",) for each in node.keywords)
            if any(self._program.modules.find(statement.module, chain).values for chain in chains):
                return True  # Such as a metaclass
            if any(_is_hook(each, node) for each in block_of(node.body)) and self._is_active([statement]):
                return True
        return False

    def _enumeration(self, statement: Statement) -> tuple[int, list[Statement]]:
        """Whether it derives from `enum` (1), whether it has methods that make members (2), and its bases."""
        bases = [found for mention, found in self._program.mentions[statement] if mention.use is Use.INHERITED]
        derives = any(name.startswith("enum.") for each in bases for name in each.external)
        constructs = not known.MEMBER_METHODS.isdisjoint(self._program.scans[statement].defines)
        return derives | constructs << 1, [each for found in bases for each, _ in found.values]

    def _is_active(self, statements: Iterable[Statement]) -> bool:
        """Whether one of their values may change something when it is called or read."""
        return bool(self._active.of(statements))

    def _activity(self, statement: Statement | Found) -> tuple[int, Iterable[Statement | Found]]:
        if isinstance(statement, Found):
            return not _is_pure(statement), [each for each, _ in statement.values]
        program = self._program
        if program.scans[statement].code.acts_later or statement in program.tasks or statement in program.entry_points:
            return 1, []
        return 0, [found for mention, found in program.mentions[statement] if mention.use is not Use.DECLARES]


def _is_pure(found: Found) -> bool:
    return not found.modules and all(known.traits_of(name).pure for name in found.external)


def _classes(statement: Statement) -> list[ast.ClassDef]:
    """Those that are made when it runs."""
    classes = [each for each in block_of([statement.node]) if isinstance(each, ast.ClassDef)]
    for outer in classes:
        classes += [each for each in block_of(outer.body) if isinstance(each, ast.ClassDef)]
    return classes


def _is_hook(member: ast.AST, owner: ast.ClassDef) -> bool:
    """Whether Python or a library may call it without an instance. Pydantic reserves `Config` and `model_*`."""
    if isinstance(member, FUNCTIONS):
        is_reserved = owner.name == "Config" or (member.name.startswith("model_") and bool(member.decorator_list))
        return is_reserved or _is_special(member.name)
    if isinstance(getattr(member, "value", None), ast.Constant):
        return False
    return any(map(_is_special, bound_names([member], has_walrus=False)))


def _is_special(name: str) -> bool:
    return len(name) > 2 and name[0] == name[-1] == "_" and name not in known.INSTANCE_METHODS


def _only_wraps(node: ast.stmt, depth: int) -> bool:
    """Whether calling it only defines functions and returns one, which does the same if `depth` is 2."""
    if not isinstance(node, ast.FunctionDef) or node.decorator_list:
        return False
    *inner, last = node.body
    if ast.get_docstring(node, clean=False) is not None:
        inner = inner[1:]
    functions = [each for each in inner if isinstance(each, FUNCTIONS)]
    if functions != inner or not isinstance(last, ast.Return) or not isinstance(last.value, ast.Name):
        return False
    decorators = [each for function in functions for each in function.decorator_list]
    heads = [*decorators, *(each.args for each in functions), *(each.returns for each in functions if each.returns)]
    calls = (each for head in heads for each in ast.walk(head) if isinstance(each, ast.Call))
    if not all(callee_of(each)[-1:] == ("wraps",) for each in (*decorators, *calls)):
        return False
    return depth == 1 or ([each.name for each in functions] == [last.value.id] and _only_wraps(inner[0], depth - 1))
