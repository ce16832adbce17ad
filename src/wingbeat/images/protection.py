"""Write protection of built environments under `--isolation host`. A sandbox mounts them read-only instead."""

from __future__ import annotations

import contextlib
import os
import shutil
import stat
import subprocess
from collections.abc import Iterator
from pathlib import Path

from wingbeat.machine.system.processes import DATA_VARIABLE

_WRITE = stat.S_IWUSR | stat.S_IWGRP | stat.S_IWOTH
_ROOT_HOOK = "_wingbeat_read_only"
_COMPILE_SECONDS = 600


def compile_command(directory: Path) -> list[str]:
    """Compiles an environment's modules, because its tasks cannot store bytecode."""
    return [str(directory / "bin" / "python"), "-I", "-S", "-m", "compileall", "-qq", "-j0", str(directory / "lib")]


def is_protected(directory: Path) -> bool:
    return not directory.stat().st_mode & _WRITE


def protect(directory: Path) -> None:
    """Remove all write permissions. It executes the environment's Python. Safe to repeat after a crash."""
    make_folders_writable(directory)
    for packages in directory.glob("lib/python3*/site-packages"):
        hook = f"import os; os.geteuid() or {DATA_VARIABLE!r} not in os.environ or __import__({_ROOT_HOOK!r})\n"
        for suffix, text in ((".py", Path(__file__).with_name("root_hook.py").read_text()), (".pth", hook)):
            (file := packages / f"{_ROOT_HOOK}{suffix}").unlink(missing_ok=True)
            file.write_text(text)
    with contextlib.suppress(OSError, subprocess.TimeoutExpired):
        subprocess.run(compile_command(directory), capture_output=True, timeout=_COMPILE_SECONDS, cwd="/")
    for folder, _, names in os.walk(directory, topdown=False):
        for path in (*(Path(folder, name) for name in names), Path(folder)):
            found = path.lstat()
            if not found.st_mode & _WRITE or stat.S_ISLNK(found.st_mode):
                continue
            if stat.S_ISREG(found.st_mode) and found.st_nlink > 1:
                # Shared with uv's cache, and through it with the user's own virtual environments.
                Path(shutil.copy2(path, Path(folder, ".wingbeat-copy"))).replace(path)
            path.chmod(found.st_mode & ~_WRITE)


@contextlib.contextmanager
def writable(folder: Path) -> Iterator[None]:
    mode = folder.stat().st_mode
    folder.chmod(mode | stat.S_IWUSR)
    try:
        yield
    finally:
        folder.chmod(mode)


def make_folders_writable(directory: Path) -> None:
    """Files keep their permissions, because other environments share them."""
    pending = [str(directory)]
    while pending:
        with contextlib.suppress(OSError):
            folder = Path(pending.pop())
            if stat.S_ISDIR(mode := folder.lstat().st_mode):
                if mode & stat.S_IRWXU != stat.S_IRWXU:
                    folder.chmod(mode | stat.S_IRWXU)
                with os.scandir(folder) as entries:
                    pending += [entry.path for entry in entries if entry.is_dir(follow_symlinks=False)]


def remove_tree(directory: Path, *, ignore_errors: bool = True) -> None:
    """Also removes write-protected folders."""
    make_folders_writable(directory)
    shutil.rmtree(directory, ignore_errors=ignore_errors)
