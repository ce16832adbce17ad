"""What differs when the client is a Jupyter kernel: where to print, and where a traceback's source lines are."""

from __future__ import annotations

import inspect
import linecache
import re
import sys
from collections.abc import Iterator
from types import CodeType

_FRAME_WITHOUT_SOURCE = re.compile(r'^  File "[^"\n]*", line (\d+), in (\S+)$(?!\n    )', re.MULTILINE)
_code_of_runs: dict[str, list[CodeType]] = {}
"""By the name of a run, the notebook's functions when it was submitted."""


def is_notebook() -> bool:
    """Jupyter shows standard error on a red background, so a notebook gets its reports on standard output."""
    return type(sys.stdout).__module__.startswith("ipykernel.")


def remember_code(run: str) -> None:
    """A cell may be edited and run again before the run fails."""
    _code_of_runs[run] = list(_code_of_cells())


def with_source_lines(run: str, traceback: str) -> str:
    """A pickle has no source, so its frames lack their lines. This adds those that only one function of a cell fits.

    A run that this kernel has not submitted gets none."""

    def completed(frame: re.Match[str]) -> str:
        number, name = int(frame[1]), frame[2]
        files = {
            code.co_filename
            for code in _code_of_runs.get(run, ())
            if code.co_name == name and any(line == number for _, _, line in code.co_lines())
        }
        source = linecache.getline(files.pop(), number).strip() if len(files) == 1 else ""
        return f"{frame[0]}\n    {source}" if source else frame[0]

    return _FRAME_WITHOUT_SOURCE.sub(completed, traceback)


def _code_of_cells() -> Iterator[CodeType]:
    """Of the notebook's functions, tasks and methods, with the functions inside them."""
    values = list(vars(sys.modules["__main__"]).values())
    values += [member for each in values if isinstance(each, type) for member in vars(each).values()]
    for value in values:
        function = inspect.getattr_static(value, "func", value)
        if inspect.isfunction(function) and function.__module__ == "__main__":
            yield from _with_nested(inspect.unwrap(function).__code__)


def _with_nested(code: CodeType) -> Iterator[CodeType]:
    yield code
    for constant in code.co_consts:
        if isinstance(constant, CodeType):
            yield from _with_nested(constant)
