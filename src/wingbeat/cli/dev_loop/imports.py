"""How a round imports: the user's modules as they are now, and the libraries at their top ahead of time."""

from __future__ import annotations

import contextlib
import importlib
import importlib.util
import os
import sys
import tempfile
from collections.abc import Callable, Iterator
from importlib.machinery import SourceFileLoader
from pathlib import Path
from typing import Any

from wingbeat.cli.dev_loop.files import CLOCK_SECONDS
from wingbeat.cli.dev_loop.leading_imports import INSTALLED, leading_imports
from wingbeat.machine.forkserver.stamps import stamp

_NOT_FILES = ("/proc/", "/sys/", "/dev/")


def absolute(path: str | Path) -> Path:
    """Without `..`, but with its links, which may later lead elsewhere."""
    return Path(os.path.abspath(path))  # noqa: PTH100


def intercept_modules(before_reading: Callable[[Path], None]) -> None:
    """Report each module that is not installed, and keep Python from using stale bytecode for it. Python compares only
    the size and the whole seconds, which two quick saves can share."""
    get_code = SourceFileLoader.get_code

    def get_current_code(loader: SourceFileLoader, name: str) -> Any:
        if not loader.path.startswith(INSTALLED):
            before_reading(absolute(loader.path))
            if not _is_cache_safe(Path(loader.path)):
                return compile(loader.get_data(loader.path), loader.path, "exec", dont_inherit=True)
        return get_code(loader, name)

    SourceFileLoader.get_code = get_current_code  # type: ignore[assignment, method-assign]


def _is_cache_safe(source: Path) -> bool:
    """Removes bytecode that may be older than its source. False if that fails."""
    cache = Path(importlib.util.cache_from_source(source))
    try:
        if cache.stat().st_mtime < source.stat().st_ctime + CLOCK_SECONDS:
            cache.unlink()
    except OSError as error:
        return isinstance(error, FileNotFoundError)
    return True


class HeadStart:
    """The part of a round that runs before the save: everything up to the user's code, and the `leading_imports` of
    that. The libraries are imported in the same order as without it, only earlier.

    It is valid while the file begins with the same imports, no file that it read has changed, and no module has been
    added that an import could have found. Create it first, so that it sees the configuration being read."""

    def __init__(self, file: Path) -> None:
        self._file = file
        self._statements: list[str] = []
        self._stamps: dict[str, int] = {}
        self._is_recording = True
        self._output: dict[int, bytes] = {}
        sys.addaudithook(self._record)

    def _record(self, event: str, arguments: tuple[Any, ...]) -> None:
        if self._is_recording and event == "open" and not isinstance(arguments[0], int):
            path = os.fsdecode(arguments[0])
            if not path.startswith(INSTALLED + _NOT_FILES) and not arguments[2] & (os.O_WRONLY | os.O_RDWR):
                self._stamps.setdefault(path, stamp(path))

    def import_libraries(self) -> None:
        """Call it where the file would be read. Raises whatever an import does."""
        self._is_recording = False
        self._stamps.update({folder: stamp(folder) for folder in (".", *sys.path, str(self._file.parent))})
        self._statements = leading_imports(self._file)
        with self._holding_back(1), self._holding_back(2):
            self._is_recording = True
            for statement in self._statements:
                exec(compile(statement, self._file, "exec", dont_inherit=True), {"__name__": self._file.stem})
            self._is_recording = False

    def is_valid(self) -> bool:
        importlib.invalidate_caches()
        if any(stamp(path) != before for path, before in self._stamps.items()):
            return False
        return leading_imports(self._file)[: len(self._statements)] == self._statements

    def show_output(self) -> None:
        """What the libraries printed belongs to the round."""
        for descriptor, output in self._output.items():
            with open(descriptor, "wb", closefd=False) as stream:
                stream.write(output)

    @contextlib.contextmanager
    def _holding_back(self, descriptor: int) -> Iterator[None]:
        original = os.dup(descriptor)
        with tempfile.TemporaryFile() as held:
            os.dup2(held.fileno(), descriptor)
            try:
                yield
            finally:
                sys.stdout.flush()
                sys.stderr.flush()
                os.dup2(original, descriptor)
                os.close(original)
                held.seek(0)
                self._output[descriptor] = held.read()
