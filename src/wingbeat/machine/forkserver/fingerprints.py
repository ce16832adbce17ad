"""A digest of all in a code bundle that can affect its preloaded imports. Bundles with equal ones share a recording.

The recording attempt notes which code has run up to its last preloaded import. An attempt with an edited bundle takes
the digest of the same parts before any of them runs. Left out are positions, comments, whatever follows that import,
the bodies of functions that have not run, and *declarations* whose names the remaining code does not mention. A
declaration only binds a name: to a constant, a function, a task, a standard module or one of the SDK's settings.
"""

from __future__ import annotations

import ast
import hashlib
import os
import re
import tarfile
import warnings
from collections.abc import Iterator
from types import CodeType
from typing import NamedTuple

from ...sdk.runtime.unobserved import unobserved
from .openings import is_standard, opening_of

MAX_FILES = 5000
MAX_BYTES = 64 << 20
MAX_SOURCE_BYTES = 1 << 20
"""A larger bundle has no fingerprint, so each version of it is recorded."""
_UNREADABLE = (OSError, EOFError, SyntaxError, ValueError, KeyError, RecursionError, tarfile.TarError)
_FUNCTIONS = (ast.FunctionDef, ast.AsyncFunctionDef)
_REFLECTION = frozenset(
    {"globals", "locals", "vars", "eval", "exec", "modules", "import_module", "__import__", "inspect", "f_globals"}
    | {"dir", "__globals__", "__doc__", "__annotations__"}
)
"""With these, code can use a declaration without naming it or its module."""
_ARITHMETIC = (ast.Constant, ast.BinOp, ast.UnaryOp, ast.operator, ast.unaryop)


class Extent(NamedTuple):
    """How much of a source file has run."""

    statements: int | None
    """The number of top-level statements, not counting declarations; None for the whole file."""
    functions: list[str]
    task: str = ""
    """The function of which only the opening imports have run."""


class Fingerprint(NamedTuple):
    digest: str
    extents: dict[str, Extent]
    """By path in the bundle, for each file that the task imports."""


class Progress(NamedTuple):
    """What has run at some moment. Files have their paths in the bundle."""

    functions: frozenset[tuple[str, str]] = frozenset()
    lines: tuple[tuple[str, int], ...] = ()
    """Of the modules that are still being imported."""
    task: tuple[str, str] = ("", "")


class UnpackedBundle:
    """The files of a code bundle in a task's working folder. The image and libraries may have put others there."""

    def __init__(self, folder: str, archive: str) -> None:
        """`archive` is a path in the folder. The SDK unpacks it where it is."""
        self._folder, self._archive = folder, archive

    def _files(self) -> set[str]:
        files: set[str] = set()
        size = 0
        with tarfile.open(os.path.join(self._folder, self._archive)) as archive:
            for member in archive:
                size += member.size
                if size > MAX_BYTES or len(files) > MAX_FILES:
                    raise ValueError("the bundle is too large")
                if not member.isdir():
                    files.add(os.path.normpath(os.path.join(os.path.dirname(self._archive), member.name)))
        return files

    def fingerprint(self, progress: Progress, imported: set[str]) -> Fingerprint | None:
        """`imported` also has the files that ran after `progress`. None if the bundle cannot be analyzed."""
        try:
            started, lines = {file for file, _ in progress.functions}, dict(progress.lines)
            sources = self._parse(started)
            extents = {file: Extent(0, []) for file in imported}
            for file in started:
                extents[file] = Extent(
                    sources.statements_until(file, lines[file]) if file in lines else None,
                    sorted(name for where, name in progress.functions if where == file),
                    progress.task[1] if progress.task[0] == file else "",
                )
            return Fingerprint(self._digest(sources, extents), extents)
        except _UNREADABLE:
            return None

    def matches(self, recorded: Fingerprint) -> bool:
        extents = {file: Extent(*extent) for file, extent in recorded.extents.items()}  # They arrive as JSON.
        try:
            sources = self._parse({file for file, extent in extents.items() if extent.functions})
            return self._digest(sources, extents) == recorded.digest
        except _UNREADABLE:
            return False

    def _read(self, files: set[str], limit: int) -> Iterator[tuple[str, bytes]]:
        paths = {file: os.path.join(self._folder, file) for file in sorted(files)}
        if sum(map(os.path.getsize, paths.values())) > limit:
            raise ValueError("the bundle is too large")
        for file, path in paths.items():
            if os.path.isfile(path):
                with open(path, "rb") as opened:
                    yield file, opened.read()

    def _parse(self, files: set[str]) -> _Sources:
        with warnings.catch_warnings():
            warnings.simplefilter("ignore")  # The import shows them.
            return _Sources({file: ast.parse(text) for file, text in self._read(files, MAX_SOURCE_BYTES)})

    @unobserved()
    def _digest(self, sources: _Sources, extents: dict[str, Extent]) -> str:
        files = self._files()
        modules = sorted(file for file in files if file.endswith(".py"))  # A new one may be found by an import.
        digest = hashlib.sha256(repr((modules, sources.outline(extents))).encode())
        others = files - extents.keys()
        if not sources.has_calls:  # A call may read any file, also in native code or in another process.
            others = {file for file in others if file.endswith((".so", ".pyc", ".env", "entry_points.txt"))}
        for file, content in self._read(others, MAX_BYTES):
            digest.update(repr((file, len(content))).encode() + content)
        return digest.hexdigest()


class _Sources:
    """The syntax trees of the files that have run. `_mentioned` and `has_calls` describe the code in the outline."""

    def __init__(self, trees: dict[str, ast.Module]) -> None:
        self._trees = trees
        self._mentioned: set[str] = set()
        self.has_calls = False
        self._task_decorators = {"flyte.trace"}
        for tree in trees.values():
            for statement in tree.body:
                match statement:
                    case ast.Assign([ast.Name(name)], ast.Call() as call) if _dotted(call) == "flyte.TaskEnvironment":
                        self._task_decorators.add(f"{name}.task")

    def statements_until(self, file: str, line: int) -> int | None:
        count = 0
        for statement in self._trees[file].body:
            is_declaration = self._declared(statement) is not None
            count += not is_declaration
            if (statement.end_lineno or 0) >= line:
                shares_line = sum(each.lineno <= line <= (each.end_lineno or 0) for each in self._trees[file].body) > 1
                return None if is_declaration or shares_line else count
        return None

    def outline(self, extents: dict[str, Extent]) -> list[object]:
        """The code that counts. What it mentions counts too, so this repeats until nothing is added."""
        while True:
            before = (len(self._mentioned), self.has_calls)
            outline: list[object] = [(file, list(self._statements(file, extents[file]))) for file in self._trees]
            if before == (len(self._mentioned), self.has_calls):
                break
        for file, tree in self._trees.items():
            if task := extents[file].task:
                with warnings.catch_warnings():
                    warnings.simplefilter("ignore")
                    outline += _openings(compile(tree, file, "exec", dont_inherit=True), task)
        return outline

    def _statements(self, file: str, extent: Extent) -> Iterator[object]:
        # Whoever is given a module can read all of it.
        exposed = not self._mentioned.isdisjoint({*_REFLECTION, *file.removesuffix(".py").split("/")})
        count = 0
        for statement in self._trees[file].body:
            if count == extent.statements:
                return
            names = self._declared(statement)
            count += names is None
            if names is None or exposed or any(self._is_used(name, extent) for name in names):
                yield self._describe(statement, extent)

    def _is_used(self, name: str, extent: Extent) -> bool:
        return name in self._mentioned or name in extent.functions or name.startswith("__") or name == "flyte"

    def _describe(self, node: object, extent: Extent) -> object:
        if isinstance(node, list):
            return [self._describe(each, extent) for each in node]
        if not isinstance(node, ast.AST):
            return node
        if _is_main_guard(node):
            return None
        self._mentioned.update(_mentions(node))
        fields = dict(ast.iter_fields(node))
        self.has_calls |= isinstance(node, ast.Call) or bool(fields.get("decorator_list"))
        if isinstance(node, _FUNCTIONS) and node.name not in extent.functions:
            # A function that is mentioned may have run unseen, in another process.
            is_task = any(_dotted(each).endswith(".task") for each in node.decorator_list)
            if is_task or node.name not in self._mentioned:
                # Calling a generator runs nothing, until an edit makes it a plain function.
                fields["body"] = any(isinstance(each, (ast.Yield, ast.YieldFrom)) for each in ast.walk(node))
        return type(node).__name__, self._describe(list(fields.values()), extent)

    def _declared(self, statement: ast.stmt) -> list[str] | None:
        """The names that a declaration binds; None for any other statement."""
        match statement:
            case ast.Expr(ast.Constant()):
                return []
            case ast.If() if _is_main_guard(statement):
                return []
            case ast.Assign([ast.Name(name)], value) if _is_plain(value):
                return [name]
            case ast.AnnAssign(ast.Name(name), annotation, value) if _is_plain(value) and _is_type(annotation):
                return [name]
            case ast.Import(aliases) if all(is_standard(each.name) for each in aliases):
                return [each.asname or each.name.partition(".")[0] for each in aliases]
            case ast.ImportFrom(str(module), aliases, 0) if is_standard(module):
                if module != "__future__" and aliases[0].name != "*":
                    return [each.asname or each.name for each in aliases]
            case ast.FunctionDef() | ast.AsyncFunctionDef() if self._has_plain_header(statement):
                return [statement.name]
        return None

    def _has_plain_header(self, function: ast.FunctionDef | ast.AsyncFunctionDef) -> bool:
        return (
            all(_dotted(each) in self._task_decorators for each in function.decorator_list)
            and all(map(_has_plain_arguments, function.decorator_list))
            and all(map(_is_plain, (*function.args.defaults, *function.args.kw_defaults)))
            and _is_type(function.args)
            and _is_type(function.returns)
        )


def _mentions(node: ast.AST) -> list[str]:
    match node:
        case ast.Name(name) | ast.Attribute(attr=name):
            return [name]
        case ast.Constant(str(name)) if re.fullmatch(r"\.\w[\w.]*", name):  # A hidden file, such as `.env`
            return []
        case ast.alias(name, str()) | ast.Constant(str(name)) if re.fullmatch(r"[\w.:/]+", name):
            return re.findall(r"\w+", name)
        case ast.Try():  # It may test whether a name can be imported.
            return [each.name for each in ast.walk(node) if isinstance(each, ast.alias)]
    return []


def _dotted(node: ast.AST) -> str:
    """`a.b.c` for `a.b(x).c(y)`."""
    match node:
        case ast.Name(name):
            return name
        case ast.Attribute(value, name):
            return f"{_dotted(value)}.{name}"
        case ast.Call(function):
            return _dotted(function)
    return ""


def _is_plain(node: ast.AST | None) -> bool:
    """Whether evaluating it runs no code but the constructors of the SDK."""
    if node is None or isinstance(node, ast.Name):
        return True
    match node:
        case ast.List(items) | ast.Tuple(items) | ast.Set(items):
            return all(map(_is_plain, items))
        case ast.Dict(keys, values):
            return None not in keys and all(map(_is_plain, (*keys, *values)))
        case ast.Call():
            return bool(re.match(r"flyte\.[A-Z]", _dotted(node))) and _has_plain_arguments(node)
    return all(isinstance(each, _ARITHMETIC) for each in ast.walk(node))


def _has_plain_arguments(node: ast.AST) -> bool:
    calls = (each for each in ast.walk(node) if isinstance(each, ast.Call))
    return all(_is_plain(value) for call in calls for value in (*call.args, *(each.value for each in call.keywords)))


def _is_type(node: ast.AST | None) -> bool:
    return node is None or not any(isinstance(each, (ast.Call, ast.NamedExpr)) for each in ast.walk(node))


def _is_main_guard(node: ast.AST) -> bool:
    return isinstance(node, ast.If) and not node.orelse and ast.unparse(node.test) == "__name__ == '__main__'"


def _openings(code: CodeType, name: str) -> Iterator[list[str]]:
    if code.co_name == name:
        yield opening_of(code).imports
    for constant in code.co_consts:
        if isinstance(constant, CodeType):
            yield from _openings(constant, name)
