"""Records which blocks of the source each stage executes, for `.ci/run --trace`.

The source's cached bytecode is replaced with a copy in which every block of a function sets one byte of a mapped file.
Unlike coverage.py, this costs almost no time, needs no variable, and loses nothing when a process is killed. It sees
only processes that import this checkout with the Python of `.venv`, so neither pods nor installed wheels.
"""

from __future__ import annotations

import ast
import contextlib
import json
import marshal
import struct
import sysconfig
import tempfile
import tomllib
from collections.abc import Iterator, Sequence
from importlib.util import MAGIC_NUMBER, cache_from_source
from pathlib import Path

REPORT = "executed.json"
"""In a stage's results: a line of each executed block, by source file."""
NOT_TRACED = ("src/wingbeat/sdk/", "src/wingbeat/machine/forkserver/", "src/wingbeat/machine/sandbox/")
"""They run in tasks' interpreters and sandboxes, where a shared mapping would be a fault."""
_HEADER = "# Written by `.ci/run --trace`: the source files in which a stage executes code of its own.\n"
_MODULE = "_wingbeat_trace"
_PREAMBLE = f"try:\n from {_MODULE} import cells as __trace__\nexcept (ImportError, OSError):\n __trace__ = {{}}"
# Servers filter the variables of their children, but resource limits are inherited. Linux ignores RLIMIT_LOCKS (10).
_OPEN = """\
import mmap, resource
with open({folder!r} + "/%d" % resource.getrlimit(10)[0], "r+b") as file:
    cells = mmap.mmap(file.fileno(), 0)
"""


class Tracer:
    def __init__(self, folder: Path, stages: Sequence[str]) -> None:
        self._folder, self._stages = folder, stages
        self._blocks: list[tuple[str, int]] = []

    def instrument(self, source: Path, name: str) -> None:
        tree = ast.parse(source.read_bytes())
        functions = [node for node in ast.walk(tree) if isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef)]
        for node in dict.fromkeys(node for function in functions for node in ast.walk(function)):
            for body in (getattr(node, field, None) for field in ("body", "orelse", "finalbody")):
                if isinstance(body, list) and body and not isinstance(node, ast.ClassDef):
                    _insert(body, f"__trace__[{len(self._blocks)}] = 1")
                    self._blocks.append((name, body[-1].lineno))
        if functions:
            _insert(tree.body, _PREAMBLE)
            info, cached = source.stat(), Path(cache_from_source(str(source)))
            header = MAGIC_NUMBER + struct.pack("<III", 0, int(info.st_mtime) & 0xFFFFFFFF, info.st_size)
            cached.parent.mkdir(exist_ok=True)
            cached.write_bytes(header + marshal.dumps(compile(tree, str(source), "exec", dont_inherit=True)))

    def begin(self, stage: str) -> str:
        """Returns the command that marks a shell and its descendants as this stage."""
        number = self._stages.index(stage) + 1
        (cells := self._folder / str(number)).write_bytes(bytes(len(self._blocks) + 1))
        cells.chmod(0o666)  # Some stages run as another user.
        return f"ulimit -S -x {number}"

    def report(self, stage: str, results: Path) -> None:
        executed: dict[str, list[int]] = {}
        cells = (self._folder / str(self._stages.index(stage) + 1)).read_bytes()
        for (name, line), cell in zip(self._blocks, cells, strict=False):
            if cell:
                executed.setdefault(name, []).append(line)
        (results / REPORT).write_text(json.dumps(executed))


def _insert(body: list[ast.stmt], code: str) -> None:
    """After the docstring and `__future__` imports, on the first line of the block."""
    position = int(isinstance(body[0], ast.Expr) and isinstance(body[0].value, ast.Constant))
    position += sum(isinstance(node, ast.ImportFrom) and node.module == "__future__" for node in body)
    statement = ast.parse(code).body[0]
    for node in ast.walk(statement):
        ast.copy_location(node, body[min(position, len(body) - 1)])
    body.insert(position, statement)


@contextlib.contextmanager
def tracing(root: Path, stages: Sequence[str]) -> Iterator[Tracer]:
    """Needs the Python version of `.venv`, and raises ValueError otherwise."""
    packages = Path(sysconfig.get_path("purelib", "posix_prefix", {"base": str(root / ".venv")}))
    if not packages.is_dir():
        raise ValueError("--trace needs the Python of .venv: PYTHON=.venv/bin/python .ci/run --trace")
    with tempfile.TemporaryDirectory(prefix="wingbeat-trace-") as folder, contextlib.ExitStack() as cleanup:
        Path(folder).chmod(0o711)
        (module := packages / f"{_MODULE}.py").write_text(_OPEN.format(folder=folder))
        cleanup.callback(module.unlink)
        tracer = Tracer(Path(folder), stages)
        for source in sorted((root / "src").rglob("*.py")):
            if not (name := source.relative_to(root).as_posix()).startswith(NOT_TRACED):
                cleanup.callback(Path(cache_from_source(str(source))).unlink, missing_ok=True)
                tracer.instrument(source, name)
        yield tracer


def update_guards(results: Path, baseline: Sequence[str], stages: Sequence[str]) -> None:
    """For each of these stages, record the files in which it executed a block that no stage of `baseline` did.
    Raises FileNotFoundError if `results` lacks a trace."""

    def blocks(stage: str) -> set[tuple[str, int]]:
        executed = json.loads((results / stage / REPORT).read_text())
        return {(file.removeprefix("src/wingbeat/"), line) for file, lines in executed.items() for line in lines}

    if not stages:
        return
    path, known = results.with_name("traced.toml"), set().union(*map(blocks, baseline))
    guards = tomllib.loads(path.read_text()) if path.exists() else {}
    guards |= {stage: sorted({file for file, _ in blocks(stage) - known}) for stage in stages if blocks(stage)}
    entries = (f"{stage} = {json.dumps(files, indent=2)}\n" for stage, files in sorted(guards.items()))
    path.write_text(_HEADER + "".join(entries))
