"""What one top-level statement mentions and does. Scanning it also removes the settings of tasks from its tree."""

from __future__ import annotations

import ast
import enum
import re
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field, replace
from typing import NamedTuple

from wingbeat.control.edits import vocabulary as known
from wingbeat.control.edits.modules import (
    COMPREHENSIONS,
    DEFINITIONS,
    FUNCTIONS,
    Chain,
    Found,
    Import,
    Modules,
    Statement,
    bound_names,
    chain_of,
    imports_of,
    in_scope,
)
from wingbeat.control.edits.vocabulary import Reach

_WORD = re.compile(r"(@?)([^\W\d]\w*(?:[.:][^\W\d]\w*)*)(\(?)")
_TYPE = re.compile(r"[\w.]+(?:\s*[\[\],|]+\s*[\w.]*)*")
_FOLDER_OF = frozenset({"parent", "parents", "with_name", "dirname"})
_ACTIVE = (ast.AugAssign, ast.Global, ast.Nonlocal, ast.With, ast.AsyncWith, ast.Yield, ast.YieldFrom, ast.Await)
_CONTAINERS = (ast.List, ast.Tuple, ast.Dict, ast.Assign, ast.Return, ast.IfExp, ast.BoolOp, ast.NamedExpr)


class Use(enum.Enum):
    HELD = "is stored, or names a type"
    READ = "is an operand"
    PASSED = "is an argument"
    CALLED = "is called"
    DECORATES = "is a decorator"
    MAKES_DECORATOR = "is called, and returns a decorator"
    INHERITED = "is a base class"
    DECLARES = "is understood: the environment of a task, or the task of a map"


class Mention(NamedTuple):
    chain: Chain
    found: Found
    use: Use
    eager: bool
    """Whether it is evaluated when the statement runs, and not in a function that the statement defines."""


@dataclass
class Uses:
    mentions: list[Mention] = field(default_factory=list)
    quoted: list[Statement] = field(default_factory=list)
    """What its strings may name, as in `df.query("x > @LIMIT")`."""
    imports: list[Import] = field(default_factory=list)
    """Those in functions and classes."""
    reaches: dict[Reach, str] = field(default_factory=dict)
    """Each with the words that cause it."""
    defines: set[str] = field(default_factory=set)
    """Functions that are not the statement itself."""
    acts: bool = False
    """Whether its own syntax may change other objects when the statement runs. Its mentions may do so too."""
    acts_later: bool = False
    """The same, when what it defines is used."""
    writes: bool = False
    """Whether it assigns to, or visibly changes, a global or a module."""


@dataclass(frozen=True)
class _Scope:
    into: Uses
    local: frozenset[str] = frozenset()
    eager: bool = True
    in_class: bool = False
    in_annotation: bool = False
    declares: bool = False
    """In the arguments of the SDK's constructors, whose strings and paths are not code."""
    wants_folder: bool = False


class Declarations:
    """Recognizes the SDK's tasks, traces and environments."""

    def __init__(self, modules: Modules) -> None:
        self._modules = modules
        classes = [s.node for m in modules.all for s in m.statements if isinstance(s.node, ast.ClassDef)]
        self._imitated = any(
            "task" in bound_names(n for n in c.body if not isinstance(n, ast.AnnAssign)) for c in classes
        )
        found = [self._environment(s, d) for m in modules.all for s in m.statements for d in _decorators(s.node)]
        self.environments = {statement for each in found if each for statement, _ in each.values}
        self.environments.update(s for m in modules.all for s in m.statements if self._is_environment(s))

    def makes_task(self, statement: Statement, decorator: ast.expr) -> bool:
        return self._environment(statement, decorator) is not None

    def is_task(self, statement: Statement) -> bool:
        return any(self.makes_task(statement, each) for each in _decorators(statement.node))

    def is_trace(self, statement: Statement) -> bool:
        chains = filter(None, map(chain_of, _decorators(statement.node)))
        return any(self._modules.find(statement.module, each).external == ["flyte.trace"] for each in chains)

    def _is_environment(self, statement: Statement) -> bool:
        value = getattr(statement.node, "value", None)
        chain = chain_of(value.func) if isinstance(value, ast.Call) else ()
        return bool(chain) and self._modules.find(statement.module, chain).external == ["flyte.TaskEnvironment"]

    def _environment(self, statement: Statement, decorator: ast.expr) -> Found | None:
        chain = chain_of(decorator.func if isinstance(decorator, ast.Call) else decorator)
        if self._imitated or len(chain) < 2 or chain[-1] != "task":
            return None
        found = self._modules.find(statement.module, chain[:-1])
        return None if found.modules or any(isinstance(s.node, DEFINITIONS) for s, _ in found.values) else found


def _decorators(node: ast.AST) -> list[ast.expr]:
    return node.decorator_list if isinstance(node, FUNCTIONS) else []


class Scanner:
    """Scans one statement. It may mention more than the statement can evaluate, and never less."""

    def __init__(self, statement: Statement, modules: Modules, declarations: Declarations) -> None:
        self._statement, self._modules, self._declarations = statement, modules, declarations
        self.code, self.settings = Uses(), Uses()
        self.removed: list[str] = []
        """The settings."""
        self.docstring = ""
        """Of a top-level function, from whose tree it is removed."""
        node, module = statement.node, statement.module
        nested = [each for inner in ast.walk(node) for each in imports_of(inner, module)]
        for each in statement.imports:
            nested.remove(each)
        self.code.imports = nested
        if isinstance(node, FUNCTIONS) and (text := ast.get_docstring(node, clean=False)) is not None:
            self.docstring, node.body = text, node.body[1:]
        self._visit(node, _Scope(self.code), Use.HELD)
        if not statement.is_import:  # Whether a conditional import succeeds depends on its target.
            for each in statement.imports:
                self.code.mentions.append(
                    Mention((each.name,), replace(modules.follow(each), modules=[]), Use.HELD, True)
                )

    def _all(self, nodes: Iterable[ast.AST | None], scope: _Scope, use: Use) -> None:
        for node in filter(None, nodes):
            self._visit(node, scope, use)

    def _visit(self, node: ast.AST, scope: _Scope, use: Use) -> None:
        if isinstance(node, _ACTIVE) or (isinstance(node, ast.Assert | ast.Raise) and scope.eager):
            self._act(scope)
        if isinstance(node, ast.Attribute | ast.Subscript) and not isinstance(node.ctx, ast.Load):
            self._act(scope)
            scope.into.writes |= self._is_global(node, scope)
        match node:
            case ast.Name() | ast.Attribute():
                self._name(node, scope, use)
            case ast.Call():
                self._call(node, scope, use)
            case ast.Constant(value=str() as text) if not scope.declares:
                self._string(text, scope)
            case ast.Expr(value=ast.Constant()):  # A docstring
                pass
            case ast.Expr(value=ast.Call(func=function) as call):
                if getattr(function, "attr", getattr(function, "id", "")) not in known.OUTPUT:
                    self._act(scope)
                self._call(call, scope, Use.READ)
            case ast.FunctionDef() | ast.AsyncFunctionDef() | ast.Lambda():
                self._function(node, scope)
            case ast.ClassDef():
                self._class(node, scope)
            case _ if isinstance(node, COMPREHENSIONS):
                self._comprehension(node, scope, use)
            case ast.AnnAssign():
                self._visit(node.annotation, replace(scope, in_annotation=True), Use.HELD)
                self._all([node.target, node.value], scope, Use.READ if scope.in_class else Use.HELD)
            case ast.AugAssign(target=ast.Name(id=name)):
                self._mention((name,), scope, Use.READ)
                self._visit(node.value, scope, Use.READ)
            case ast.Global():
                scope.into.writes = True
                for each in self.code.imports:  # Other functions would use it by a name that we cannot resolve.
                    if each.name in node.names:
                        scope.into.mentions.append(Mention((each.name,), self._modules.follow(each), Use.HELD, False))
            case ast.Import() | ast.ImportFrom():
                if scope.in_class or not scope.eager:
                    self._act(scope)
                if scope.in_class and scope.eager:  # It becomes an attribute.
                    self._all((ast.Name(name, ast.Load()) for name in bound_names([node])), scope, Use.HELD)
            case _:
                self._all(ast.iter_child_nodes(node), scope, self._use_of_parts(node, scope, use))

    def _use_of_parts(self, node: ast.AST, scope: _Scope, use: Use) -> Use:
        if scope.in_annotation:
            return Use.HELD
        if isinstance(node, ast.Assign):
            return Use.HELD if not scope.in_class and all(isinstance(t, ast.Name) for t in node.targets) else Use.READ
        if isinstance(node, _CONTAINERS) and use in (Use.HELD, Use.PASSED):
            return use
        return Use.PASSED if use in (Use.PASSED, Use.INHERITED) else Use.READ

    def _act(self, scope: _Scope) -> None:
        scope.into.acts_later = True
        scope.into.acts |= scope.eager

    def _is_global(self, node: ast.AST, scope: _Scope) -> bool:
        while isinstance(node, ast.Attribute | ast.Subscript):
            node = node.value
        imported = {each.name for each in self.code.imports}
        return isinstance(node, ast.Name) and (node.id not in scope.local or node.id in imported)

    def _find(self, chain: Chain, scope: _Scope) -> Found:
        found = [self._modules.follow(each, chain[1:]) for each in self.code.imports if each.name == chain[0]]
        if chain[0] not in scope.local:
            found.append(self._modules.find(self._statement.module, chain))
        if len(found) == 1:
            return found[0]
        return Found(
            [value for each in found for value in each.values],
            [statement for each in found for statement in each.imports],
            [place for each in found for place in each.modules],
            [name for each in found for name in each.external],
        )

    def _mention(self, chain: Chain, scope: _Scope, use: Use) -> None:
        scope.into.mentions.append(Mention(chain, self._find(chain, scope), use, scope.eager))
        if chain[0] == "__file__" and not (scope.declares or scope.wants_folder):
            scope.into.reaches.setdefault(Reach.SOURCE, "__file__")
        if scope.in_class and chain[0].startswith("__") and not chain[0].endswith("__"):
            scope.into.reaches.setdefault(Reach.EVERYTHING, chain[0])  # Python renames it.

    def _name(self, node: ast.Name | ast.Attribute, scope: _Scope, use: Use) -> None:
        if isinstance(node, ast.Name) and not isinstance(node.ctx, ast.Load):
            return
        chain = chain_of(node)
        for word in known.REFLECTION.intersection(chain or [getattr(node, "attr", "")]):
            scope.into.reaches.setdefault(Reach.EVERYTHING, word)
        if chain:
            self._mention(chain, scope, use)
        elif isinstance(node, ast.Attribute):
            node.value = self._without_override(node.value, scope)
            self._visit(
                node.value, replace(scope, wants_folder=scope.wants_folder or node.attr in _FOLDER_OF), Use.READ
            )

    def _call(self, node: ast.Call, scope: _Scope, use: Use) -> None:
        node.func = self._without_override(node.func, scope)
        chain = chain_of(node.func)
        found = self._find(chain, scope) if chain else Found()
        word = chain[-1] if chain else getattr(node.func, "attr", "")
        is_ours = bool(found.values) and all(s in self._declarations.environments for s, _ in found.values)
        if found.external == ["flyte.TaskEnvironment"] or (word == "clone_with" and is_ours):
            self._remove_settings(node, scope)
        if (word == "add_dependency" and is_ours) or any(map(known.SETTING_TYPES.match, found.external)):
            scope = replace(scope, declares=True)
        is_function = all(isinstance(s.node, DEFINITIONS) and not rest for s, rest in found.values)
        if not (is_function and (found.values or found.external)):
            is_method = isinstance(node.func, ast.Attribute) and known.PURE_METHODS.match(word)
            if not is_method:
                self._act(scope)
        if word.startswith("with_") and word not in ("with_name", "with_suffix") and scope.eager:  # An image's layers
            scope = replace(scope, declares=True)
        if "numpy.load" in found.external and (node.args[2:] or {k.arg for k in node.keywords} - {"file", "mmap_mode"}):
            scope.into.reaches.setdefault(Reach.DEFINITIONS, "numpy.load")  # Only with `allow_pickle`
        if use is Use.HELD and any(map(known.ITERATORS.match, found.external)):
            scope.into.acts_later = True
        if known.WRITERS.match(word) and self._is_global(node.func, scope):
            scope.into.writes = True
        self._visit(node.func, scope, Use.MAKES_DECORATOR if use is Use.DECORATES else Use.CALLED)
        scope = replace(scope, in_annotation=False, wants_folder=scope.wants_folder or word in _FOLDER_OF)
        arguments = node.args
        if found.external in (["flyte.map"], ["flyte.map.aio"]) and arguments:
            arguments[0] = self._without_override(arguments[0], scope)
            self._visit(arguments[0], scope, Use.DECLARES)
            arguments = arguments[1:]
        passed = Use.DECLARES if word == "add_dependency" and is_ours else Use.PASSED
        self._all([*arguments, *(each.value for each in node.keywords)], scope, passed)

    def _without_override(self, node: ast.expr, scope: _Scope) -> ast.expr:
        """`task` for `task.override(resources=...)`."""
        if isinstance(node, ast.Call) and isinstance(node.func, ast.Attribute) and node.func.attr == "override":
            found = self._find(chain, scope) if (chain := chain_of(node.func.value)) else Found()
            if found.values and all(self._declarations.is_task(each) and not rest for each, rest in found.values):
                self._remove_settings(node, scope)
                if not node.keywords and not node.args:
                    return node.func.value
        return node

    def _remove_settings(self, call: ast.Call, scope: _Scope) -> None:
        for keyword in list(call.keywords):
            if keyword.arg in known.SETTINGS and all(self._is_plain(each, scope) for each in ast.walk(keyword.value)):
                call.keywords.remove(keyword)
                self.removed.append(ast.dump(keyword))
                self._visit(keyword.value, replace(scope, into=self.settings, declares=True), Use.DECLARES)

    def _is_plain(self, node: ast.AST, scope: _Scope) -> bool:
        if isinstance(node, ast.Call):
            found = self._find(chain, scope) if (chain := chain_of(node.func)) else Found()
            return bool(found.external) and not found.values and all(map(known.SETTING_TYPES.match, found.external))
        return not isinstance(node, (*_ACTIVE, *COMPREHENSIONS, ast.NamedExpr, ast.Starred))

    def _decorate(self, decorators: list[ast.expr], scope: _Scope) -> None:
        for index, each in enumerate(decorators):
            chain = chain_of(each.func if isinstance(each, ast.Call) else each)
            if chain and chain[0] not in scope.local and self._declarations.makes_task(self._statement, each):
                self._mention(chain, scope, Use.DECLARES)
                if isinstance(each, ast.Call):
                    self._remove_settings(each, scope)
                    self._all([*each.args, *each.keywords], scope, Use.PASSED)
                    decorators[index] = each if each.args or each.keywords else each.func
            elif not (scope.in_class and len(chain) == 2 and chain[1] in ("getter", "setter", "deleter")):
                if not chain or (scope.in_class and not self._find(chain, scope).values and self._is_own(chain)):
                    self._act(scope)
                self._visit(each, scope, Use.DECORATES)
            else:
                self._mention(chain, scope, Use.HELD)

    def _is_own(self, chain: Chain) -> bool:
        node = self._statement.node
        return isinstance(node, ast.ClassDef) and chain[0] in bound_names(node.body)

    def _function(self, node: ast.FunctionDef | ast.AsyncFunctionDef | ast.Lambda, scope: _Scope) -> None:
        given = node.args
        parameters = [*given.posonlyargs, *given.args, *given.kwonlyargs, *filter(None, [given.vararg, given.kwarg])]
        self._all([*given.defaults, *given.kw_defaults], scope, Use.HELD)
        body: Sequence[ast.AST] = [node.body] if isinstance(node, ast.Lambda) else node.body
        if not isinstance(node, ast.Lambda):
            types = [*(each.annotation for each in parameters), node.returns, *getattr(node, "type_params", ())]
            self._all(types, replace(scope, in_annotation=True), Use.HELD)
            self._decorate(node.decorator_list, scope)
            if node is not self._statement.node:
                scope.into.defines.add(node.name)
        local = scope.local.union((each.arg for each in parameters), bound_names(body)) - _declared_global(body)
        self._all(body, _Scope(scope.into, local, eager=False, in_class=scope.in_class), Use.HELD)

    def _class(self, node: ast.ClassDef, scope: _Scope) -> None:
        self._all(node.bases, scope, Use.INHERITED)
        self._all([*node.keywords, *getattr(node, "type_params", ())], scope, Use.PASSED)
        self._decorate(node.decorator_list, scope)
        # Its body skips the enclosing function for the names that it binds.
        local = scope.local - _declared_global(node.body) - set(bound_names(node.body))
        self._all(node.body, replace(scope, local=local, in_class=True), Use.READ)

    def _comprehension(
        self, node: ast.ListComp | ast.SetComp | ast.DictComp | ast.GeneratorExp, scope: _Scope, use: Use
    ) -> None:
        scope.into.acts_later |= isinstance(node, ast.GeneratorExp) and use is not Use.PASSED
        first, *others = node.generators
        self._visit(first.iter, scope, Use.PASSED)
        inner = replace(scope, local=scope.local.union(bound_names(each.target for each in node.generators)))
        results = [node.key, node.value] if isinstance(node, ast.DictComp) else [node.elt]
        self._all([first.target, *first.ifs, *others, *results], inner, Use.READ)

    def _string(self, text: str, scope: _Scope) -> None:
        is_type = len(text) < 200 and " " not in re.sub(r" ?[,|] ?", "", text) and bool(_TYPE.match(text))
        for at, word, call in dict.fromkeys(_WORD.findall(text)):
            chain = tuple(word.replace(":", ".").split("."))
            if chain[-1] == "py" and len(chain) > 1:
                scope.into.reaches.setdefault(Reach.SOURCE, word)
            for attribute in known.REFLECTION.intersection(chain):
                scope.into.reaches.setdefault(Reach.EVERYTHING, attribute)
            if scope.in_annotation and is_type and (found := self._find(chain, scope)).imports:
                scope.into.quoted += found.imports
            if len(chain) > 1:  # As in "helpers.scale", whether or not that module is imported.
                scope.into.quoted += [each for each, _ in self._modules.follow(Import("", chain, chain)).values]
            if chain[0] in self._statement.module.binders or "*" in self._statement.module.binders:
                found = self._find(chain, scope)
                for each, _ in found.values:
                    is_class = isinstance(each.node, ast.ClassDef)
                    if at or call or (is_class and is_type) or not isinstance(each.node, DEFINITIONS):
                        scope.into.quoted += [each, *found.imports]
        if "*.py" in text:
            scope.into.reaches.setdefault(Reach.SOURCE, "*.py")


def _declared_global(body: Sequence[ast.AST]) -> set[str]:
    return {name for node in in_scope(body) if isinstance(node, ast.Global) for name in node.names}
