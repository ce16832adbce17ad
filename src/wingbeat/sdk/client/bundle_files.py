"""Reports which files the SDK puts into a code bundle, and has it upload them every time."""

from __future__ import annotations

import functools
import glob
from collections.abc import Callable, Iterable
from pathlib import Path
from typing import Any

from ..bundle_packages import packages_of
from ..needs import replace

BUNDLE_LIST = "def flyte._code_bundle.bundle:list_files_to_bundle"
BUNDLE_CACHE = (
    "def flyte._code_bundle.bundle:_read_bundle_cache",
    "def flyte._code_bundle.bundle:_write_bundle_cache",
)
TASK_BUNDLES = "bundles of runs that a task starts"


def bypass_bundle_cache() -> None:
    """The SDK hashes the files, and packs them later. A save in between would store new code under the old hash for a
    day, so that undoing the edit would run the wrong code. Its entries also outlive a reset of the server."""
    for need in BUNDLE_CACHE:
        replace(need, lambda original: lambda *args, **kwargs: None)


def observe_bundles(report: Callable[[Path, list[Path], set[str]], None]) -> None:
    """Before each bundle is packed, `report` gets its root folder, its files, and the glob patterns that further files
    would have to match. Earlier observers stay."""

    def wrap(list_files: Callable[..., Any]) -> Callable[..., Any]:
        @functools.wraps(list_files)
        def list_files_to_bundle(root: Path, *args: Any, **options: Any) -> Any:
            listing = list_files(root, *args, **options)
            files, includes = [Path(root, each) for each in listing[0]], options.get("additional_files") or ()
            whole = {Path(root)} if options.get("copy_style") == "all" else packages_of(files, Path(root))
            patterns = {str(each) for each in includes if not Path(each).exists()}
            report(Path(root), files, patterns | _patterns_below({*whole, *map(Path, includes)}, files))
            return listing

        return list_files_to_bundle

    replace(BUNDLE_LIST, wrap)


def _patterns_below(tops: set[Path], files: Iterable[Path]) -> set[str]:
    """For each folder that has a file of the bundle below it, or is empty. The others are ignored ones."""
    folders = set(filter(Path.is_dir, tops))
    for parent in {file.parent for file in files}:
        folders.update(each for each in (parent, *parent.parents) if not tops.isdisjoint(each.parents))
    empty = {each for folder in folders for each in folder.glob("[!._]*/") if each.is_dir() and not any(each.glob("*"))}
    return {f"{glob.escape(str(folder))}/*" for folder in folders | empty}
