"""Which folder is the package of a module, and which of its files belong in a code bundle."""

from __future__ import annotations

import os
import re
import subprocess
from collections.abc import Callable, Collection, Iterable, Iterator
from importlib import import_module
from itertools import islice
from pathlib import Path

from .bundle_links import files_below
from .runtime.distributions import SDK, SITES

NEEDS = (
    "def flyte._code_bundle._ignore:FlyteIgnore._find_flyteignore_files",
    "def flyte._code_bundle._ignore:StandardIgnore.is_ignored",
)
SOURCE_FOLDER = "src"
MAX_BYTES = 50 << 20
MAX_FILES = 10_000
_TESTS = ("test", "tests")
"""Pytest loads these, but they are not the workflow's."""
_CODE = (".py", ".so", ".pyd", ".c", ".cpp")
"""Such a file is generated if it is ignored, and bundled if it is imported."""
_PRIVATE_KEY = re.compile(rb"-----BEGIN [A-Z ]*PRIVATE KEY[A-Z ]*-----(?:\s|\\[rn])+(?:[A-Za-z0-9+/]{40}|Proc-Type)")


def package_of(module: Path, root: Path | None = None) -> Path | None:
    """The outermost package around it, below `root`. A folder in `src` is one even without `__init__.py`."""
    package = None
    for folder in module.parents:
        if root and root not in folder.parents:
            break
        if (folder / "__init__.py").is_file() or (root and folder.parent == root / SOURCE_FOLDER):
            package = folder
        elif package:
            break
    return package


def packages_of(files: Iterable[Path], root: Path) -> set[Path]:
    """The project's packages that these files are modules of."""
    one_in_each_folder = {file.parent: file for file in files if file.suffix == ".py"}
    packages = filter(None, (package_of(file, root) for file in one_in_each_folder.values()))
    return {each for each in packages if each.name not in (*SDK, *_TESTS) and not set(each.parts) & set(SITES)}


def is_scratch(name: str) -> bool:
    """Hidden, or left by an editor or by Python."""
    return name.startswith((".", "#")) or name.endswith("~") or name == "__pycache__"


def package_files(package: Path, root: Path, bundled: Collection[Path]) -> list[Path]:
    """Those that are neither ignored nor `bundled` already. Raises ValueError, rather than leave one out."""
    found = map(Path, files_below(str(package), _ignore_rules(package, root, with_git=True)))
    files = list(islice((each for each in found if each not in bundled), MAX_FILES + 1))
    sizes = {each: each.stat().st_size for each in files}
    if len(files) > MAX_FILES or sum(sizes.values()) > MAX_BYTES:
        raise ValueError(
            f"the package {package} is bundled whole, and has more than {MAX_BYTES >> 20} MiB or {MAX_FILES} files. "
            f"Its largest file is {max(files, key=sizes.__getitem__)}. List what tasks do not read from the package in "
            ".flyteignore, and name the large files that they do read in `include`"
        )
    for file in files:
        if _PRIVATE_KEY.search(file.read_bytes()):
            raise ValueError(
                f"{file} holds a private key, and every viewer of the project can download the code bundle. List it "
                "in .flyteignore, and pass the key as a secret. If it is no secret, name it in `include`"
            )
    _refuse_undecided(package, root, {*files, *bundled})
    return files


def _refuse_undecided(package: Path, root: Path, bundled: Collection[Path]) -> None:
    """What Git ignores may be a secret, or data without which a task that lists its folder gives another result."""
    for file in map(Path, files_below(str(package), _ignore_rules(package, root, with_git=False))):
        if file not in bundled and file.suffix not in _CODE:
            raise ValueError(
                f"Git ignores {file}, so the package {package.name} would be bundled without it. If tasks read it, "
                "name it or its folder in `include`, and viewers of the project can download it. Otherwise add "
                f"{file.relative_to(root)} or its folder to {root / '.flyteignore'}"
            )


def _ignore_rules(package: Path, root: Path, *, with_git: bool) -> Callable[[Path], bool]:
    """Not the SDK's rule for Git, which applies each .gitignore to the whole project, and needs a repository."""
    sdk = import_module("flyte._code_bundle._ignore")
    standard, patterns = sdk.StandardIgnore(root), sdk.FlyteIgnore(root)
    by_git = _ignored_by_git(package) if with_git else set()
    names = (".flyteignore",) if by_git is not None else (".flyteignore", ".gitignore")
    patterns._find_flyteignore_files = lambda: list(_ignore_files(package, root, names))

    def is_ignored(path: Path) -> bool:
        return is_scratch(path.name) or path in (by_git or ()) or standard.is_ignored(path) or patterns.is_ignored(path)

    return is_ignored


def _ignored_by_git(package: Path) -> set[Path] | None:
    """Files and folders. None without Git or a repository, and if that ignores the package itself."""
    command = ["git", "ls-files", "-z", "--others", "--ignored", "--exclude-standard", "--directory"]
    try:
        listed = subprocess.run(command, cwd=package, stdin=subprocess.DEVNULL, capture_output=True, check=True).stdout
    except (OSError, subprocess.CalledProcessError):
        return None
    ignored = {package / os.fsdecode(name) for name in listed.split(b"\0") if name}
    return None if package in ignored else ignored


def _ignore_files(package: Path, root: Path, names: Collection[str]) -> Iterator[Path]:
    """In the package, and above it as far as the top of its repository, or else of its project."""
    project = root.parent if root.name == SOURCE_FOLDER else root
    top = next((each for each in (root, *root.parents) if (each / ".git").exists()), project)
    above = (each for each in package.parents if each.is_relative_to(top))
    inside = (Path(folder) for folder, _, _ in os.walk(package))
    return filter(Path.is_file, (folder / name for folder in (*above, *inside) for name in names))
