"""Walks the tree of one top-level statement."""

from __future__ import annotations

import ast
import re
from collections.abc import Callable, Iterable, Sequence
from functools import lru_cache
from typing import Any, NamedTuple

from wingbeat.control.recovery.edits import vocabulary as known
from wingbeat.control.recovery.edits.declarations import Declarations, Meaning
from wingbeat.control.recovery.edits.modules import Statement
from wingbeat.control.recovery.edits.syntax import (
    COMPREHENSIONS,
    FUNCTIONS,
    IMPORTS,
    Chain,
    add_targets,
    block_of,
    bound_names,
    callee_of,
    chain_of,
)
from wingbeat.control.recovery.edits.uses import Mention, Part, Scan, Use, Uses, is_own_path
from wingbeat.control.recovery.edits.vocabulary import Reach

_LOCATING = frozenset({"dirname", "getLogger", "get_logger", "parent", "parents", "stem", "with_name"})
_ACTIVE = (ast.AugAssign, ast.Global, ast.Nonlocal, ast.With, ast.AsyncWith, ast.Yield, ast.YieldFrom, ast.Await)
_CONTAINERS = frozenset({ast.List, ast.Tuple, ast.Dict, ast.Return, ast.IfExp, ast.BoolOp, ast.NamedExpr})
_PARTS = {
    "image": Part.IMAGE,
    **dict.fromkeys(known.SETTINGS, Part.SETTINGS),
    **dict.fromkeys(known.ENVIRONMENT_ARGUMENTS, Part.ENVIRONMENT),
}
_UNKNOWN = Meaning()
_HELD, _READ, _PASSED = Use.HELD, Use.READ, Use.PASSED


class _Scope(NamedTuple):
    into: Uses
    local: frozenset[str] = frozenset()
    depth: int = 0
    in_class: bool = False
    in_annotation: bool = False
    declares: bool = False
    """In the arguments of the SDK's constructors, whose strings and paths are not code."""
    locates: bool = False


class Scanner:
    """Scans one statement. It may mention more than the statement can evaluate, and never less.

    It learns about the rest of the bundle only through `_meaning`, which records each answer in the scan."""

    def __init__(self, statement: Statement, declarations: Declarations) -> None:
        self._statement, self._declarations = statement, declarations
        self._imported = {each.name for each in statement.syntax.nested_imports}
        self._calls = 0
        self.scan = Scan()
        node = statement.node
        if isinstance(node, FUNCTIONS) and (text := ast.get_docstring(node, clean=False)) is not None:
            self.scan.docstring = text
            self.scan.omitted[node.body[0]] = None
        self._all([node], _Scope(self.scan.code, locates=names_own_path(statement)), _HELD)

    def _all(self, nodes: Iterable[ast.AST | None], scope: _Scope, use: Use) -> None:
        for node in nodes:
            _VISITORS[type(node)](self, node, scope, use)

    def _skip(self, node: object, scope: _Scope, use: Use) -> None:
        """For operators, and fields that hold no node."""

    def _children(self, node: ast.AST, scope: _Scope, use: Use) -> None:
        if scope.in_annotation:
            use = _HELD
        elif use is not _READ and (use is not _HELD or type(node) not in _CONTAINERS):
            use = _PASSED if use is _PASSED or use is Use.INHERITED else _READ
        for name in node._fields:
            child = getattr(node, name)
            _VISITORS[type(child)](self, child, scope, use)

    def _act(self, scope: _Scope) -> None:
        scope.into.acts_later = True
        if not scope.depth:
            scope.into.acts = True

    def _meaning(self, chain: Chain, scope: _Scope) -> Meaning:
        if not chain or (chain[0] in scope.local and chain[0] not in self._imported):
            return _UNKNOWN
        key = (chain, chain[0] not in scope.local)
        if key not in self.scan.meanings:
            self.scan.meanings[key] = self._declarations.meaning(self._statement, *key)
        return self.scan.meanings[key]

    def _mention(self, chain: Chain, scope: _Scope, use: Use) -> None:
        name = chain[0]
        is_global = name not in scope.local
        if is_global or name in self._imported:
            locates = scope.declares or scope.locates or not _LOCATING.isdisjoint(chain)
            scope.into.mentions[Mention(chain, is_global, use, scope.depth, locates)] = None
            if scope.in_class and name.startswith("__") and not name.endswith("__"):
                scope.into.reaches.setdefault(Reach.EVERYTHING, name)  # Python renames it.

    def _name(self, node: ast.Name, scope: _Scope, use: Use) -> None:
        if (node.id not in scope.local or self._imported) and isinstance(node.ctx, ast.Load):
            self._mention((node.id,), scope, use)

    def _attribute(self, node: ast.Attribute, scope: _Scope, use: Use) -> None:
        if not isinstance(node.ctx, ast.Load):
            self._act(scope)
        chain = chain_of(node)
        for word in chain[1:] or [node.attr]:
            if word in known.RUN_ATTRIBUTES and _has_context(self._statement.node):
                scope.into.mentions_run = True
            if reach := _reach_of_attribute(word):
                scope.into.reaches.setdefault(reach, word)
        if chain:
            self._mention(chain, scope, use)
            return
        owner = self._without_override(node.value, scope)
        if owner is not node.value:
            self._mention((*chain_of(owner), node.attr), scope, use)
        else:
            self._all([owner], scope._replace(locates=True) if node.attr in _LOCATING else scope, _READ)

    def _subscript(self, node: ast.Subscript, scope: _Scope, use: Use) -> None:
        if not isinstance(node.ctx, ast.Load):
            self._act(scope)
        if not scope.in_annotation:
            self._children(node, scope, use)
            return
        self._all([node.value], scope, Use.SUBSCRIPTED)
        is_literal = chain_of(node.value)[-1:] == ("Literal",)
        self._all([node.slice], scope._replace(in_annotation=False) if is_literal else scope, _HELD)

    def _constant(self, node: ast.Constant, scope: _Scope, use: Use) -> None:
        if not isinstance(node.value, str) or scope.declares:
            return
        scope.into.add_text(node.value, scope.local)
        if scope.in_annotation and not re.search(r"\w \w", node.value):
            for word in re.findall(r"[^\W\d][\w.]*", node.value):
                self._mention(tuple(word.split(".")), scope, _HELD)

    def _expression(self, node: ast.Expr, scope: _Scope, use: Use) -> None:
        value = node.value
        if isinstance(value, ast.Constant):  # A docstring
            return
        if isinstance(value, ast.Call):
            if node is self._statement.node and self._register(value, scope):
                return
            if _last_word(value.func) not in known.OUTPUT:
                self._act(scope)
        self._all([value], scope, _READ)

    def _assignment(self, node: ast.Assign, scope: _Scope, use: Use) -> None:
        only_binds = not scope.in_class and all(isinstance(each, ast.Name) for each in node.targets)
        self._all([*node.targets, node.value], scope, _HELD if only_binds else _READ)

    def _annotated(self, node: ast.AnnAssign, scope: _Scope, use: Use) -> None:
        self._types([node.annotation], scope)
        self._all([node.target, node.value], scope, _READ if scope.in_class else _HELD)

    def _types(self, nodes: Iterable[ast.AST | None], scope: _Scope) -> None:
        self._all(nodes, _Scope(scope.into, scope.local, scope.depth, scope.in_class, in_annotation=True), _HELD)

    def _action(self, node: ast.AST, scope: _Scope, use: Use) -> None:
        if not scope.depth or not isinstance(node, (ast.Assert, ast.Raise)):
            self._act(scope)
        if isinstance(node, ast.AugAssign) and isinstance(node.target, ast.Name):
            self._mention((node.target.id,), scope, _READ)
        elif isinstance(node, ast.Global):
            for name in self._imported.intersection(node.names):  # Other functions use it by a name without a binder.
                self._mention((name,), scope, _HELD)
        self._children(node, scope, use)

    def _import(self, node: ast.Import | ast.ImportFrom, scope: _Scope, use: Use) -> None:
        if scope.in_class or scope.depth:
            self._act(scope)
        if scope.in_class and not scope.depth:  # It becomes an attribute.
            for name in bound_names([node]):
                self._mention((name,), scope, _HELD)

    def _call(self, node: ast.Call, scope: _Scope, use: Use) -> None:
        self._calls += scope.into is self.scan.code
        function = self._without_override(node.func, scope)
        meaning, word = self._meaning(chain_of(function), scope), _last_word(function)
        if not meaning.is_function and not (isinstance(function, ast.Attribute) and _is_pure_method(word)):
            self._act(scope)
        if meaning.external in known.ENVIRONMENTS or (word == "clone_with" and meaning.of_environment):
            self._separate_parts(node, scope)
        is_layer = not scope.depth and word.startswith("with_") and word not in ("with_name", "with_suffix")
        if is_layer or _declares(meaning.external):
            scope = scope._replace(declares=True)
        if meaning.external:
            self._library_call(node, meaning.external, scope, use)
        is_bundled = meaning.is_task or (meaning.is_function and not meaning.external)
        if word in known.TAKING_CODE and not is_bundled:
            text = next(iter([*node.args, *(each.value for each in node.keywords)]), None)
            if text is not None and not isinstance(text, ast.Constant):
                scope.into.evaluates.add(word)
        self._all([function], scope, Use.MAKES_DECORATOR if use is Use.DECORATES else Use.CALLED)
        if scope.in_annotation or word in _LOCATING:
            scope = scope._replace(in_annotation=False, locates=word in _LOCATING)
        self._arguments(node, meaning, word, scope, use)

    def _arguments(self, node: ast.Call, meaning: Meaning, word: str, scope: _Scope, use: Use) -> None:
        arguments, passed = node.args, _PASSED
        if meaning.external in ("flyte.map", "flyte.map.aio") and arguments:
            self._all([self._without_override(arguments[0], scope)], scope, Use.DECLARES)
            arguments = arguments[1:]
        elif word == "add_dependency" and meaning.of_environment:
            passed = Use.DECLARES
        elif meaning.registers or (meaning.external and _only_stores(meaning.external, use)):
            passed = _HELD
        self._all(arguments, scope, passed)
        for each in node.keywords:
            if each not in self.scan.omitted:
                is_stored = meaning.external and each.arg in known.STORED_ARGUMENTS
                self._all([each.value], scope, _HELD if is_stored else passed)

    def _library_call(self, node: ast.Call, name: str, scope: _Scope, use: Use) -> None:
        if name == "numpy.load" and (node.args[2:] or {each.arg for each in node.keywords} - {"file", "mmap_mode"}):
            scope.into.reaches.setdefault(Reach.DEFINITIONS, name)  # Only with `allow_pickle`
        elif name == "importlib.util.find_spec":
            match node.args:
                case [ast.Constant(value=str() as module)] if not node.keywords:
                    scope.into.probes.append(module)
                case _:
                    scope.into.reaches.setdefault(Reach.EVERYTHING, name)
        elif name == "collections.defaultdict" or (use is _HELD and name in known.ITERATORS):
            scope.into.acts_later = True

    def _register(self, node: ast.expr, scope: _Scope) -> bool:
        chain = callee_of(node)
        meaning = self._meaning(chain, scope)
        if meaning.registers:
            self._mention(chain, scope, Use.REGISTERS)
            if isinstance(node, ast.Call):
                self._arguments(node, meaning, chain[-1], scope, _HELD)
        return meaning.registers

    def _without_override(self, node: ast.expr, scope: _Scope) -> ast.expr:
        """`task` for `task.override(resources=...)`."""
        if isinstance(node, ast.Call) and isinstance(node.func, ast.Attribute) and node.func.attr == "override":
            task = node.func.value
            if self._meaning(chain_of(task), scope).is_task and self._separate_parts(node, scope):
                self.scan.omitted[node] = task
                return task
        return node

    def _separate_parts(self, call: ast.Call, scope: _Scope) -> bool:
        """Returns whether the call has no other arguments."""
        for keyword in call.keywords:
            part = _PARTS.get(keyword.arg or "")
            if part is None or scope.into is not self.scan.code:
                continue
            is_judged = part is not Part.SETTINGS and not scope.depth  # `Effects` sees what it does.
            if is_judged or all(self._is_plain(each, scope) for each in ast.walk(keyword.value)):
                self.scan.omitted[keyword] = None
                self.scan.arguments.setdefault(part, []).extend([self._calls, keyword])
                inner = scope._replace(
                    into=self.scan.parts.setdefault(part, Uses()), declares=part is not Part.ENVIRONMENT
                )
                self._all([keyword.value], inner, Use.DECLARES if part is Part.SETTINGS else _HELD)
        return not call.args and all(each in self.scan.omitted for each in call.keywords)

    def _is_plain(self, node: ast.AST, scope: _Scope) -> bool:
        if isinstance(node, ast.Call):
            return _declares(self._meaning(chain_of(node.func), scope).external)
        return not isinstance(node, (*_ACTIVE, *COMPREHENSIONS, ast.NamedExpr, ast.Starred))

    def _decorate(self, node: ast.FunctionDef | ast.AsyncFunctionDef | ast.ClassDef, scope: _Scope) -> None:
        for each in node.decorator_list:
            chain = callee_of(each)
            meaning = self._meaning(chain, scope)
            if meaning.external == "flyte.trace" and node is not self._statement.node:
                self.scan.defines[node.name] = True
            if meaning.makes_task:
                self._mention(chain, scope, Use.DECLARES)
                if isinstance(each, ast.Call):
                    if self._separate_parts(each, scope):
                        self.scan.omitted[each] = each.func
                    self._arguments(each, meaning, chain[-1], scope, _HELD)
            elif scope.in_class and len(chain) == 2 and chain[1] in ("getter", "setter", "deleter"):
                self._mention(chain, scope, _HELD)
            elif node is not self._statement.node or not self._register(each, scope):
                if not meaning.is_function:
                    self._act(scope)
                self._all([each], scope, Use.DECORATES)

    def _function(self, node: ast.FunctionDef | ast.AsyncFunctionDef | ast.Lambda, scope: _Scope, use: Use) -> None:
        given = node.args
        parameters = [*given.posonlyargs, *given.args, *given.kwonlyargs, *filter(None, [given.vararg, given.kwarg])]
        depth = scope.depth + 1
        body: Sequence[ast.AST]
        if isinstance(node, ast.Lambda):
            body = [node.body]
            if use is not _HELD and not scope.depth:  # Whatever receives it may call it at once.
                depth = 0
        else:
            body = node.body
            self._types([*[p.annotation for p in parameters], node.returns, *getattr(node, "type_params", ())], scope)
            if node is not self._statement.node:
                self.scan.defines.setdefault(node.name, False)
            self._decorate(node, scope)
        self._defaults(given, scope, _HELD if depth else _PASSED)
        block = block_of(body)
        local = scope.local.union([p.arg for p in parameters], bound_names(block, self._statement.syntax.has_walrus))
        self._all(body, _Scope(scope.into, local - _declared_global(block), depth, scope.in_class), _HELD)

    def _defaults(self, given: ast.arguments, scope: _Scope, use: Use) -> None:
        self._all([*given.defaults, *given.kw_defaults], scope, use)

    def _class(self, node: ast.ClassDef, scope: _Scope, use: Use) -> None:
        self._all(node.bases, scope, Use.INHERITED)
        self._all([*node.keywords, *getattr(node, "type_params", ())], scope, _PASSED)
        self._decorate(node, scope)
        block = block_of(node.body)
        members = bound_names(block, self._statement.syntax.has_walrus)
        # Its body skips the enclosing function for the names that it binds.
        self._all(node.body, scope._replace(local=scope.local.difference(members), in_class=True), _READ)
        methods = {each.name for each in block if isinstance(each, FUNCTIONS)}
        if methods and node is self._statement.node:  # As in `ConfigDict(alias_generator=method)`
            given = (each for each in scope.into.mentions if not each.depth and each.use >= _PASSED)
            if any(each.chain[0] in methods for each in given):
                self._act(scope)

    def _comprehension(
        self, node: ast.ListComp | ast.SetComp | ast.DictComp | ast.GeneratorExp, scope: _Scope, use: Use
    ) -> None:
        scope.into.acts_later |= isinstance(node, ast.GeneratorExp) and use is not _PASSED
        first, *others = node.generators
        self._all([first.iter], scope, _PASSED)
        targets: dict[str, None] = {}
        add_targets([each.target for each in node.generators], targets)
        inner = scope._replace(local=scope.local.union(targets))
        results = [node.key, node.value] if isinstance(node, ast.DictComp) else [node.elt]
        self._all([first.target, *first.ifs, *others, *results], inner, _READ)


class _Visitors(dict[type, Callable[[Scanner, Any, _Scope, Use], None]]):
    """The method for each type of value in a tree."""

    def __missing__(self, kind: type) -> Callable[[Scanner, Any, _Scope, Use], None]:
        self[kind] = Scanner._children if getattr(kind, "_fields", ()) else Scanner._skip
        return self[kind]


_VISITORS = _Visitors(
    {
        list: Scanner._all,
        ast.Name: Scanner._name,
        ast.Attribute: Scanner._attribute,
        ast.Subscript: Scanner._subscript,
        ast.Constant: Scanner._constant,
        ast.Call: Scanner._call,
        ast.Expr: Scanner._expression,
        ast.Assign: Scanner._assignment,
        ast.AnnAssign: Scanner._annotated,
        ast.ClassDef: Scanner._class,
        **dict.fromkeys((*_ACTIVE, ast.Assert, ast.Raise), Scanner._action),
        **dict.fromkeys(IMPORTS, Scanner._import),
        **dict.fromkeys((*FUNCTIONS, ast.Lambda), Scanner._function),
        **dict.fromkeys(COMPREHENSIONS, Scanner._comprehension),
    }
)
_is_pure_method = lru_cache(4096)(known.PURE_METHODS.__contains__)
_declares = lru_cache(4096)(known.SETTING_TYPES.__contains__)


@lru_cache(4096)
def _reach_of_attribute(word: str) -> Reach | None:
    if word in known.REFLECTION:
        return Reach.EVERYTHING
    if word in ("subprocess_exec", "subprocess_shell"):  # Of an event loop
        return Reach.SCRIPTS
    return None


def _only_stores(name: str, use: Use) -> bool:
    """Whatever receives the result of the call may call the arguments through it."""
    if name == "functools.partial":
        return use is _HELD
    return use is not _PASSED and known.traits_of(name).stores


def names_own_path(statement: Statement) -> bool:
    """Whether it only gives `__file__` another name, whose uses are then judged like those of `__file__`."""
    node = statement.node
    return isinstance(node, ast.Assign) and len(node.targets) == len(statement.names) and is_own_path(node.value)


def _last_word(node: ast.AST) -> str:
    return node.attr if isinstance(node, ast.Attribute) else getattr(node, "id", "")


def _declared_global(block: Sequence[ast.AST]) -> set[str]:
    return {name for node in block if isinstance(node, ast.Global) for name in node.names}


@lru_cache(maxsize=1)
def _has_context(statement: ast.AST) -> bool:
    words = (getattr(each, "id", "") or getattr(each, "attr", "") for each in ast.walk(statement))
    return not {"ctx", "TaskContext"}.isdisjoint(words)
