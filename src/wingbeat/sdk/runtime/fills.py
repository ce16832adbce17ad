"""Tells a lazy client or a memo from lost work, by how the project's source uses the variable that a trace has filled.

A replay that skips such a trace finds the variable empty. That loses nothing if whoever needs the value makes it
again: each function that reads it also fills it when it is missing, and nothing adds to the value afterwards.
Whatever is not recognized here counts as lost work.
"""

from __future__ import annotations

import ast
import collections
import dis
import enum
import functools
import inspect
import linecache
import sys
import types
from collections.abc import Iterable, Iterator
from typing import Any, NamedTuple, cast

from .unobserved import WINGBEAT_FOLDER

CONTAINERS = (list, dict, set, collections.deque)
UNKNOWN: Any = object()
"""In place of a value that another process has made. It may be a container, or an object of any class."""
MAX_METHOD_DEPTH = 3
"""How far the methods of a value are followed to see whether they change it."""
_MUTATING = frozenset(
    {"add", "append", "appendleft", "clear", "discard", "extend", "insert", "pop", "popleft", "remove", "setdefault"}
    | {"sort", "update"}
)
_GROWING = ("add", "append", "extend", "insert")
_IN_PLACE = _MUTATING | {"extendleft", "fill", "partition", "popitem", "put", "resize", "reverse", "rotate"}
"""Methods that change their object. So do PyTorch's whose names end with an underscore."""
_CHANGING = frozenset({"copyto", "delattr", "heappop", "heappush", "heapreplace", "insort", "setattr", "shuffle"})
"""Functions that change their first argument."""
_READING = frozenset(
    {*_GROWING, "debug", "dump", "error", "exception", "info", "log", "print", "update", "warning", "write"}
)
"""Calls that are made for their effect, and only read their arguments."""
_VIEWING = frozenset(
    {"asarray", "enumerate", "get", "getattr", "items", "iter", "list", "max", "min", "next", "ravel", "reshape"}
    | {"reversed", "sorted", "to_numpy", "values", "view", "zip"}
)
"""Functions and methods whose result shares its content with their argument or object."""
_DESCRIBING = frozenset({"dtype", "nbytes", "ndim", "shape", "size"})
_FUNCTIONS = (ast.FunctionDef, ast.AsyncFunctionDef, ast.Lambda)
_IDENTITY = (ast.Is, ast.IsNot)
_MEMBERSHIP = (ast.In, ast.NotIn)


class Scope(enum.Enum):
    GLOBAL = enum.auto()
    CAPTURED = enum.auto()
    ATTRIBUTE = enum.auto()


class Write(enum.Enum):
    """What the source says about changes to a value in place."""

    NONE = enum.auto()
    POSSIBLE = enum.auto()
    ASSIGNED = enum.auto()
    """It assigns to the variable's items under the variable's own name."""


class Variable(NamedTuple):
    """Enough to find a variable in the source."""

    name: str
    scope: Scope
    code: types.CodeType | None
    """Of a function that uses it."""
    classes: frozenset[str] = frozenset()
    """Of an attribute: the names of its holder's class and bases."""


@functools.lru_cache(maxsize=4096)
def is_own(module: str) -> bool:
    """Whether the module belongs to the project, and not to Python or a library."""
    file = getattr(sys.modules.get(module), "__file__", None) or ""
    is_library = module.partition(".")[0] in sys.stdlib_module_names or "-packages/" in file
    return module == "__main__" or (bool(file) and not is_library)


def is_lazy(variable: Variable, value: Any, *, is_data: bool) -> bool:
    """For a variable that was None, missing or empty, and now has `value`."""
    if variable.code is None or _definition(variable.code) is None:  # As from a notebook.
        return value is not UNKNOWN and not is_data and not is_own(type(value).__module__)
    return _is_filled_on_demand(variable, [value], keyed=False, may_close=not is_data)


def is_memo(variable: Variable, added: list[Any]) -> bool:
    """For a dict whose only change is that it has these new values."""
    return _is_filled_on_demand(variable, added, keyed=True, may_close=False)


def changes_result(users: Iterable[types.CodeType], getter: str, value: Any) -> bool:
    """Whether one of these functions may change `value`, which a cached function or property of that name returns."""
    for code in users:
        if (function := _definition(code)) is None:
            if isinstance(value, CONTAINERS) and getter in code.co_names + code.co_freevars:
                return True
        elif any(_mutates(node, value) for node in _results(function, getter)):
            return True
    return False


@functools.lru_cache(maxsize=1024)
def write_to(variable: Variable, users: tuple[types.CodeType, ...], *, has_length: bool) -> Write:
    """Whether these functions change its value. With `has_length`, it does not count that they make it longer."""
    name, is_attribute = variable.name.removesuffix("()"), variable.scope is Scope.ATTRIBUTE
    uses: list[ast.AST] = []
    for code in users:
        if (function := _definition(code)) is None:  # As from a notebook.
            is_stored = any(each.opname in ("STORE_SUBSCR", "STORE_SLICE") for each in dis.get_instructions(code))
            if is_stored and name in code.co_names + code.co_freevars:
                return Write.POSSIBLE
            continue
        is_local = is_attribute or name in code.co_varnames + code.co_cellvars
        uses += [node for node in _uses(function, name) if not (is_local and isinstance(node, ast.Name))]
    own = [node for node in uses if isinstance(node, ast.Name) or _name_of(getattr(node, "value", node)) == "self"]
    if any(map(_is_assigned_into, own)):
        return Write.ASSIGNED
    functions = [function for code in users if (function := _definition(code))]
    return Write.POSSIBLE if _leads_to_write(uses, functions, has_length=has_length) else Write.NONE


@functools.lru_cache(maxsize=1024)
def may_change(variable: Variable, users: tuple[types.CodeType, ...], *, in_place: bool) -> bool:
    """Whether a function of the project may assign to it while `users` run or, with `in_place`, write to its value."""
    if variable.code is None or (definition := _definition(variable.code)) is None:
        return True
    binder = _binder(definition, variable.name) if variable.scope is Scope.CAPTURED else None
    if variable.scope is Scope.CAPTURED and binder is None:  # It is one of `*args` or `**kwargs`.
        return True
    callers = [function for code in users if (function := _definition(code))]
    outer = set(_ancestors(definition)).difference(callers)
    mentioning = _functions_that_mention(variable.name, variable.code)
    functions = [each for each in mentioning if isinstance(each, _FUNCTIONS) and each not in outer]
    named = (node for function in functions for node in _own_nodes(function) if _name_of(node) == variable.name)
    uses = [node for node in named if _is_use(node, variable, binder) and not _is_constructed(node)]
    if any(isinstance(getattr(node, "ctx", None), (ast.Store, ast.Del)) for node in uses):
        return True
    return in_place and _leads_to_write(uses, [*functions, *callers], has_length=False)


# -- the rule ----------------------------------------------------------------------------------------------------------


def _is_filled_on_demand(variable: Variable, values: list[Any], *, keyed: bool, may_close: bool) -> bool:
    users = _users(variable, keyed)
    fillers = [user for user in users if user.fills]
    if not fillers or not all(user.is_plain for user in users) or not any(user.reads for user in users):
        return False
    # A replay runs no trace that has ended, so calling one does not fill the variable.
    getters = {user.function.name for user in fillers if not _is_trace(user.function)}
    is_known = all(value is not UNKNOWN for value in values)
    for user in users:
        closes = may_close and user.only_closes and (is_known or user.only_calls_close)
        calls_getter = any(_name_of(node) in getters for node in _own_nodes(user.function))
        if not (user.fills or calls_getter or closes):
            return False
    exposed = [node for user in users for node in user.reads if not user.is_setup(node)]
    for getter in getters:
        for function in _functions_that_mention(getter, variable.code):
            exposed += _results(function, getter)
    return not any(_mutates(node, value) for node in exposed for value in values)


class _User:
    """What one function, or the body of a module, does with a variable.

    Its *entries* are the expressions that stand for the value: the variable, or with `keyed` one of its items, and the
    local names for either. A *guard* is a statement that depends on whether the entry is present."""

    def __init__(self, function: Any, uses: list[ast.AST], *, keyed: bool, may_fill: bool) -> None:
        self.function = function
        self.is_plain = True
        """It does nothing that a lazy value or a memo never needs, such as counting or listing its keys."""
        self._guards: list[ast.AST] = []
        entries = [entry for use in uses if (entry := self._entry(use, keyed)) is not None]
        self._stores = [entry for entry in entries if isinstance(getattr(entry, "ctx", None), ast.Store)]
        loads = [node for node in _with_aliases(function, entries) if node not in self._stores]
        self.reads = [node for node in loads if not self._note_test(node) and not _alias_names(node)]
        for node in loads:
            self._note_attempt(node)
            self.is_plain = self.is_plain and not (_is_compared(node) and self._is_in_test(node))
        self.is_plain = self.is_plain and all(map(self._is_fill, self._stores))
        self._additions = [node for node in loads if self._adds(node, keyed)]
        self.fills = may_fill and bool(self._stores or self._additions)

    @property
    def only_closes(self) -> bool:
        """Whether it only calls methods for their effect, as in `if client: client.close()`."""
        return bool(self.reads) and all(map(_is_command, self.reads))

    @property
    def only_calls_close(self) -> bool:
        return all(_name_of(_parent(node)) in ("close", "aclose") for node in self.reads)

    def is_setup(self, node: ast.AST) -> bool:
        """Whether the node belongs to the statements that make the value: those from a fill to the end of its block."""
        if node in self._additions and not isinstance(node, ast.Call):  # The result of `setdefault` may be old.
            return True
        for statement in map(_parent, self._stores):
            for block in (getattr(_parent(statement), name, ()) for name in ("body", "orelse")):
                is_guarded = statement in block and statement not in self._guards
                if is_guarded and any(each in block[block.index(statement) :] for each in _ancestors(node)):
                    return True
        return False

    def _entry(self, use: ast.AST, keyed: bool) -> ast.AST | None:
        if not keyed:
            return use
        parent = _parent(use)
        if isinstance(parent, ast.Subscript) and parent.value is use:
            return parent
        if isinstance(parent, ast.Attribute) and parent.attr in ("get", "setdefault"):
            return cast(ast.AST, _parent(parent))
        if isinstance(parent, ast.Compare) and isinstance(parent.ops[0], _MEMBERSHIP) and parent.left is not use:
            self._note_test(parent)
        else:
            self.is_plain = False
        return None

    def _note_test(self, node: ast.AST) -> bool:
        """Returns whether the node is only tested for its presence."""
        test, parent = node, _parent(node)
        while isinstance(parent, (ast.UnaryOp, ast.BoolOp, ast.NamedExpr)) or _is_identity_test(parent):
            test = parent
            parent = _parent(parent)
        if isinstance(parent, (ast.If, ast.IfExp)) and parent.test is test:
            self._guards.append(parent)
            return True
        if isinstance(parent, ast.Assign) and isinstance(test, ast.BoolOp):  # client = client or Client()
            self._guards.append(parent)
        return False

    def _note_attempt(self, node: ast.AST) -> None:
        """A `try` around a lookup is a guard too."""
        for above in _ancestors(node):
            if isinstance(above, ast.Try) and above.handlers and _parent(node) in above.body:
                self._guards.append(above)

    def _is_in_test(self, node: ast.AST) -> bool:
        return any(node in ast.walk(guard.test) for guard in self._guards if isinstance(guard, ast.If))

    def _is_fill(self, store: ast.AST) -> bool:
        """Whether it assigns a new value, and only if there is none."""
        statement = _parent(store)
        if not isinstance(statement, (ast.Assign, ast.AnnAssign)):
            return False
        if isinstance(statement.value, ast.Name) and statement.value.id in _parameters(self.function):
            return False  # It remembers what it was given.
        for guard in self._guards:
            returns = any(isinstance(each, ast.Return) for each in ast.walk(guard))
            if guard in _ancestors(store) or (returns and vars(guard)["lineno"] < statement.lineno):
                return True
        return False

    def _adds(self, node: ast.AST, keyed: bool) -> bool:
        """Whether it fills without an assignment to the entry."""
        if keyed:
            return isinstance(node, ast.Call) and _name_of(node.func) == "setdefault" and not _is_statement(node)
        guards = (each for each in self._guards if isinstance(each, ast.If) and isinstance(each.test, ast.UnaryOp))
        if_empty = [statement for guard in guards for statement in guard.body]
        return any(each in if_empty for each in _ancestors(node)) and _mutates(node, {})


def _mutates(node: ast.AST, value: Any, depth: int = MAX_METHOD_DEPTH) -> bool:
    """Whether the expression around `node`, which stands for `value`, changes that value or a part of it."""
    parent = _parent(node)
    if not isinstance(parent, (ast.Attribute, ast.Subscript)) or parent.value is not node:
        return False
    if not isinstance(parent.ctx, ast.Load):
        return True
    if isinstance(parent, ast.Subscript):
        return _mutates(parent, value, depth)  # An item of a container is taken for a container.
    if isinstance(value, CONTAINERS):
        return parent.attr in _MUTATING
    if value is UNKNOWN:
        methods = _definitions_of(parent.attr) if depth else []
        selves = (each for method in methods for each in _mentions(method, ["self"]))
        is_changed_inside = any(_mutates(each, value, depth - 1) for each in selves)
        return parent.attr in _MUTATING or is_changed_inside or _mutates(parent, value, depth)
    method = inspect.getattr_static(type(value), parent.attr, None)
    if not inspect.isfunction(method):
        return _mutates(parent, getattr(value, "__dict__", {}).get(parent.attr), depth)
    definition = _definition(method.__code__) if depth and is_own(method.__module__) else None
    if definition is None:
        return False
    itself = method.__code__.co_varnames[:1]
    nodes = [each for each in ast.walk(definition) if isinstance(each, ast.Name) and each.id in itself]
    return any(_mutates(each, value, depth - 1) for each in nodes)


# -- writes ------------------------------------------------------------------------------------------------------------


class _Share(enum.Enum):
    """What an expression stands for. The further it is from a variable, the clearer a write must be."""

    WHOLE = enum.auto()
    PART = enum.auto()
    NAMED_PART = enum.auto()


def _is_assigned_into(node: ast.AST) -> bool:
    parent = _parent(node)
    if isinstance(parent, (ast.Attribute, ast.Subscript)) and parent.value is node:
        return not isinstance(parent.ctx, ast.Load) or _is_assigned_into(parent)
    if isinstance(parent, ast.keyword):
        return parent.arg == "out"
    return isinstance(parent, ast.AugAssign) and parent.target is node


def _leads_to_write(uses: list[ast.AST], functions: list[Any], *, has_length: bool) -> bool:
    reached = dict.fromkeys(uses, _Share.WHOLE)
    for node in (pending := list(reached)):
        if _may_write(node, reached[node], has_length=has_length):
            return True
        for other, share in _stand_ins(node, reached[node], functions):
            if other not in reached:
                reached[other] = share
                pending.append(other)
    return False


def _may_write(node: ast.AST, share: _Share, *, has_length: bool) -> bool:
    """A library's call that is made for its effect may be a write. The project's own functions are followed."""
    if _is_assigned_into(node):
        return True
    if call := _method_call(node):
        name = _name_of(call.func)
        if name in _GROWING and share is _Share.WHOLE and has_length:
            return False
        is_in_place = name in _IN_PLACE or name.endswith("_") or any(each.arg == "inplace" for each in call.keywords)
        return is_in_place or (share is not _Share.NAMED_PART and _is_statement(call) and name not in _READING)
    if (call := _call_with(node)) is None or (name := _name_of(call.func)) in _READING:
        return False
    is_first = call.args[:1] == [node]
    is_target = share is _Share.WHOLE or (share is _Share.PART and is_first)
    return (is_first and name in _CHANGING) or (is_target and _is_statement(call) and not _definitions_of(name))


def _stand_ins(node: ast.AST, share: _Share, functions: list[Any]) -> Iterator[tuple[ast.AST, _Share]]:
    """The expressions that share content with the node. A result is followed only into `functions`."""
    parent, function = _parent(node), _function_of(node)
    part = _Share.PART if share is _Share.WHOLE else share
    named = _Share.WHOLE if share is _Share.WHOLE else _Share.NAMED_PART
    if call := _method_call(node) or _call_with(node):
        if _name_of(call.func) in _VIEWING:
            yield call, part
        for callee in _definitions_of(_name_of(call.func)):
            yield from ((each, named) for each in _mentions(callee, _parameter_for(node, call, callee)))
    elif isinstance(parent, (ast.Attribute, ast.Subscript)):
        if parent.value is node and _name_of(parent) not in _DESCRIBING:
            yield parent, part
    elif isinstance(parent, (ast.Await, ast.BoolOp, ast.IfExp, ast.Tuple)):
        yield parent, share if isinstance(parent, ast.Await) else _Share.NAMED_PART
    elif isinstance(parent, ast.Return):
        yield from ((each, named) for caller in functions for each in _uses(caller, function.name))
    elif isinstance(parent, (ast.For, ast.AsyncFor, ast.comprehension)) and parent.iter is node:
        yield from ((each, _Share.NAMED_PART) for each in _mentions(function, _bound(parent.target)))
    elif isinstance(parent, (ast.Assign, ast.AnnAssign, ast.NamedExpr)) and parent.value is node:
        for target in parent.targets if isinstance(parent, ast.Assign) else [parent.target]:
            is_alias = isinstance(target, ast.Name)
            yield from (
                (each, named if is_alias else _Share.NAMED_PART) for each in _mentions(function, _bound(target))
            )


def _method_call(node: ast.AST) -> ast.Call | None:
    method = _parent(node)
    call = _parent(method) if isinstance(method, ast.Attribute) else None
    return call if isinstance(call, ast.Call) and call.func is method else None


def _call_with(node: ast.AST) -> ast.Call | None:
    """That of which it is an argument."""
    call = _parent(_parent(node)) if isinstance(_parent(node), ast.keyword) else _parent(node)
    return call if isinstance(call, ast.Call) and call.func is not node else None


def _parameter_for(node: ast.AST, call: ast.Call, callee: Any) -> list[str]:
    """Its name, if the callee has one. The node is an argument of the call, or its object."""
    if isinstance(keyword := _parent(node), ast.keyword):
        return [keyword.arg] if keyword.arg else []
    names = [each.arg for each in (*callee.args.posonlyargs, *callee.args.args)]
    is_method = names[:1] in (["self"], ["cls"])
    if node not in call.args:
        return names[:is_method]
    return names[is_method + call.args.index(node) :][:1]


def _bound(target: ast.AST) -> list[str]:
    return [each.id for each in ast.walk(target) if isinstance(each, ast.Name) and isinstance(each.ctx, ast.Store)]


def _mentions(function: ast.AST, names: list[str]) -> list[ast.AST]:
    return [each for each in ast.walk(function) if isinstance(each, ast.Name) and each.id in names]


@functools.lru_cache(maxsize=1024)
def _definitions_of(name: str) -> list[Any]:
    """The project's functions and methods of that name."""
    nodes = (node for file in _files_that_mention(f"def {name}(", None) for node in ast.walk(_tree(file)))
    return [node for node in nodes if isinstance(node, _FUNCTIONS) and getattr(node, "name", "") == name]


# -- expressions -------------------------------------------------------------------------------------------------------


def _parent(node: ast.AST) -> Any:
    return vars(node).get("parent")


def _ancestors(node: ast.AST) -> Iterator[Any]:
    while (node := _parent(node)) is not None:
        yield node


def _name_of(node: ast.AST) -> str:
    """Of a name, an attribute, or the attribute that `getattr` or `hasattr` asks for. Otherwise empty."""
    if isinstance(node, ast.Call) and _name_of(node.func) in ("getattr", "hasattr") and len(node.args) > 1:
        return str(getattr(node.args[1], "value", ""))
    if isinstance(node, ast.Attribute):
        return node.attr
    return node.id if isinstance(node, ast.Name) else ""


def _is_identity_test(node: ast.AST) -> bool:
    return isinstance(node, ast.Compare) and isinstance(node.ops[0], _IDENTITY)


def _is_compared(node: ast.AST) -> bool:
    """Whether it or a part of it is weighed against another value, as the best result so far is."""
    parent = _parent(node)
    if isinstance(parent, (ast.Attribute, ast.Subscript)):
        return _is_compared(parent)
    return isinstance(parent, ast.Compare) and not isinstance(parent.ops[0], _IDENTITY)


def _is_statement(node: ast.AST) -> bool:
    parent = _parent(node)
    return _is_statement(parent) if isinstance(parent, ast.Await) else isinstance(parent, ast.Expr)


def _is_command(node: ast.AST) -> bool:
    call = _parent(_parent(node))
    is_method_call = isinstance(call, ast.Call) and call.func is _parent(node)
    return is_method_call and not call.args and _is_statement(call)


def _is_initial(use: ast.AST) -> bool:
    """Whether it is the assignment of None or of a new container, which every launch repeats."""
    target = _parent(use) if isinstance(_parent(use), ast.Tuple) else use
    statement = _parent(target)
    if not isinstance(statement, (ast.Assign, ast.AnnAssign)) or statement.value is target:
        return False
    value = statement.value
    if isinstance(target, ast.Tuple) and isinstance(value, ast.Tuple):
        value = dict(zip(target.elts, value.elts, strict=False)).get(cast(ast.expr, use))
    if isinstance(value, ast.Call):
        return _name_of(value.func) in ("dict", "list", "set") and not value.args
    if isinstance(value, ast.Constant):
        return value.value is None
    is_conditional = isinstance(_parent(statement), ast.If)
    return value is None or (isinstance(value, (ast.Dict, ast.List)) and not is_conditional)


def _is_constructed(use: ast.AST) -> bool:
    """Whether it gives a new object its attribute."""
    is_stored = isinstance(use, ast.Attribute) and isinstance(use.ctx, ast.Store) and _name_of(use.value) == "self"
    return is_stored and getattr(_function_of(use), "name", "") in ("__init__", "__post_init__")


def _alias_names(node: ast.AST) -> list[str]:
    """The local names to which the node's value is assigned."""
    parent = _parent(node)
    if not isinstance(parent, (ast.Assign, ast.AnnAssign, ast.NamedExpr)):
        return []
    targets = parent.targets if isinstance(parent, ast.Assign) else [parent.target]
    return [each.id for each in targets if isinstance(each, ast.Name) and each is not node]


def _with_aliases(function: ast.AST, nodes: list[ast.AST]) -> list[ast.AST]:
    names = {name for node in nodes for name in _alias_names(node)}
    loads = (each for each in ast.walk(function) if isinstance(each, ast.Name) and isinstance(each.ctx, ast.Load))
    return list(dict.fromkeys([*nodes, *(each for each in loads if each.id in names)]))


def _results(function: ast.AST, getter: str) -> list[ast.AST]:
    """The expressions in the function that stand for what the function or property of that name returns."""
    return _with_aliases(function, _uses(function, getter))


def _uses(function: ast.AST, name: str) -> list[ast.AST]:
    """The expressions with that name, or their results where they are called."""
    results = []
    for node in ast.walk(function):
        if _name_of(node) == name:
            while isinstance(above := _parent(node), ast.Await) or getattr(above, "func", None) is node:
                node = above
            results.append(node)
    return results


# -- the source --------------------------------------------------------------------------------------------------------


@functools.cache
def _tree(file: str) -> ast.Module:
    """Each node also has its `parent`. Empty if there is no source. Nodes are compared by identity, so it is kept."""
    try:
        tree = ast.parse("".join(linecache.getlines(file)))
    except (SyntaxError, ValueError):
        tree = ast.parse("")
    for node in ast.walk(tree):
        for child in ast.iter_child_nodes(node):
            vars(child)["parent"] = node
    return tree


@functools.lru_cache(maxsize=1024)
def _definition_at(file: str, line: int, name: str) -> Any:
    for node in ast.walk(_tree(file)):
        if isinstance(node, _FUNCTIONS) and getattr(node, "name", "<lambda>") == name:
            first = next(iter(getattr(node, "decorator_list", ())), node)
            if first.lineno == line:
                return node
    return None


def _definition(code: types.CodeType) -> Any:
    return _definition_at(code.co_filename, code.co_firstlineno, code.co_name)


def _files_that_mention(name: str, code: types.CodeType | None) -> list[str]:
    """Among the project's imported modules and the file of `code`. Wingbeat itself can be an editable installation."""
    files = {code.co_filename} if code else set()
    for module_name, module in list(sys.modules.items()):
        if type(module) is types.ModuleType and is_own(module_name):
            files.add(vars(module).get("__file__") or "")
    sources = (file for file in files if file.endswith(".py") and not file.startswith(WINGBEAT_FOLDER))
    return [file for file in sources if name in "".join(linecache.getlines(file))]


@functools.lru_cache(maxsize=256)
def _functions_that_mention(name: str, code: types.CodeType | None) -> list[ast.AST]:
    nodes = (node for file in _files_that_mention(name, code) for node in ast.walk(_tree(file)))
    return list({_function_of(node): None for node in nodes if _name_of(node) == name})


def _function_of(node: ast.AST) -> Any:
    return next(each for each in _ancestors(node) if isinstance(each, (*_FUNCTIONS, ast.Module)))


def _own_nodes(function: ast.AST) -> Iterator[ast.AST]:
    """Without those of its inner functions."""
    for child in ast.iter_child_nodes(function):
        yield child
        if not isinstance(child, _FUNCTIONS):
            yield from _own_nodes(child)


def _parameters(function: Any) -> set[str]:
    arguments = ast.walk(function.args) if isinstance(function, _FUNCTIONS) else ()
    return {each.arg for each in arguments if isinstance(each, ast.arg)}


def _is_trace(function: Any) -> bool:
    return any(_name_of(each) == "trace" for each in function.decorator_list)


def _assigns(function: ast.AST, name: str) -> bool:
    names = (node for node in _own_nodes(function) if isinstance(node, ast.Name))
    return any(node.id == name and isinstance(node.ctx, ast.Store) for node in names)


def _binder(function: Any, name: str) -> Any:
    """The function whose local variable the name is, as seen from `function`. None for a global one."""
    for each in (function, *_ancestors(function)):
        if not isinstance(each, _FUNCTIONS):
            continue
        nodes = _own_nodes(each)
        declared = [node for node in nodes if isinstance(node, (ast.Global, ast.Nonlocal)) and name in node.names]
        if any(isinstance(node, ast.Global) for node in declared):
            return None
        if not declared and (name in _parameters(each) or _assigns(each, name)):
            return each
    return None


def _is_use(node: ast.AST, variable: Variable, binder: Any) -> bool:
    """For a node with the variable's name. In doubt, it is that variable."""
    if isinstance(node, ast.Name):
        if variable.scope is Scope.ATTRIBUTE or _binder(_function_of(node), node.id) is not binder:
            return False
        *_, module = _ancestors(node)
        home = _tree(variable.code.co_filename) if variable.code else module
        imported = {each.asname or each.name for each in ast.walk(module) if isinstance(each, ast.alias)}
        return module is home or not _assigns(home, node.id) or not imported.isdisjoint({node.id, "*"})
    holder = node.args[0] if isinstance(node, ast.Call) else vars(node)["value"]
    if _name_of(holder) in ("self", "cls"):
        return any(isinstance(each, ast.ClassDef) and each.name in variable.classes for each in _ancestors(node))
    if variable.scope is Scope.GLOBAL:  # It is an attribute of its module.
        return any(name.rpartition(".")[2] == _name_of(holder) for name in list(sys.modules))
    return variable.scope is Scope.ATTRIBUTE


@functools.lru_cache(maxsize=256)
def _users(variable: Variable, keyed: bool) -> list[_User]:
    """Empty if the variable is not found, or is a parameter, whose value the caller has under another name."""
    binder = None
    if variable.scope is Scope.CAPTURED:
        definition = _definition(variable.code) if variable.code else None
        binder = _binder(definition, variable.name) if definition else None
        if binder is None or variable.name in _parameters(binder):
            return []
    uses = collections.defaultdict(list)
    for function in _functions_that_mention(variable.name, variable.code):
        for node in _own_nodes(function):
            if _name_of(node) == variable.name and _is_use(node, variable, binder) and not _is_initial(node):
                uses[function].append(node)
    users = []
    for function, nodes in uses.items():
        may_fill = function is not binder and isinstance(function, (ast.FunctionDef, ast.AsyncFunctionDef))
        users.append(_User(function, nodes, keyed=keyed, may_fill=may_fill))
    return users
