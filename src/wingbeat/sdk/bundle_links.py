"""Puts the files of a code bundle also under the names that symbolic links give them in the project.

The SDK stores an included file only under its resolved name, visits a folder with two names only once, and with
`--copy-style none` follows no link. A task that lists such a folder would silently miss files.
"""

from __future__ import annotations

import functools
import glob
import os
from collections.abc import Callable, Iterable, Iterator
from importlib import import_module
from pathlib import Path
from typing import Any

from .filesystem.trees import children
from .needs import replace

FEATURE = "links in code bundles"
_INCLUDES = "def flyte._code_bundle._includes:collect_env_include_files(envs)"
_LIST = "def flyte._code_bundle._packaging:ls_files(source_path,copy_file_detection,ignore_group,additional_files)"
_LIST_INCLUDED = "def flyte._code_bundle._packaging:ls_relative_files(relative_paths,source_path)"
_PACK = "def flyte._code_bundle.bundle:create_bundle(source,output_dir,ls,ls_digest,deref_symlinks)"
NEEDS = (
    _INCLUDES,
    _LIST,
    _LIST_INCLUDED,
    _PACK,
    "def flyte._code_bundle._utils:ls_relative_files(relative_paths,source_path)",
    "attribute flyte._environment:Environment._declaring_file",
)
MAX_REPEATED_FOLDERS = 10_000
"""Links among folders can give them exponentially many names."""

_Listing = tuple[list[str], str]
"""The absolute paths of a bundle's files, and their digest."""
_IsIgnored = Callable[[Path], bool]


class _Include(str):
    """A resolved entry of `include`, which remembers how environments have written it."""

    written: list[str]


def install() -> None:
    replace(_INCLUDES, _remembering_names)
    replace(_LIST, _listing_links)
    replace(_LIST_INCLUDED, _listing_included_links)
    replace(_PACK, _packing_content)


def _remembering_names(collect: Callable[..., tuple[str, ...]]) -> Callable[..., tuple[str, ...]]:
    @functools.wraps(collect)
    def collect_env_include_files(envs: Iterable[Any]) -> tuple[str, ...]:
        envs = list(envs)
        resolved = collect(envs)
        written = [
            os.path.normpath(Path(env._declaring_file).parent / entry) for env in envs for entry in env.include or ()
        ]
        includes = tuple(map(_Include, resolved))
        for include in includes:
            include.written = [path for path in written if os.path.realpath(path) == include]
        return includes

    return collect_env_include_files


def _listing_links(list_files: Callable[..., _Listing]) -> Callable[..., _Listing]:
    @functools.wraps(list_files)
    def ls_files(
        source_path: Path,
        copy_file_detection: str,
        deref_symlinks: bool = False,
        ignore_group: Any = None,
        additional_files: Iterable[str] | None = None,
        **options: Any,
    ) -> _Listing:
        listing = list_files(
            source_path, copy_file_detection, deref_symlinks, ignore_group, additional_files=additional_files, **options
        )
        is_ignored = ignore_group.is_ignored if ignore_group else _never
        wanted = set(_included_files(source_path, additional_files or (), is_ignored))
        if copy_file_detection == "all":
            wanted.update(files_below(str(Path(source_path).absolute()), is_ignored))
        if missing := wanted.difference(listing[0]):
            # Only further names: a link must not bring in a file that the SDK has left out, such as an ignored one.
            bundled = set(map(os.path.realpath, listing[0]))
            return _with(listing, source_path, {path for path in missing if os.path.realpath(path) in bundled})
        return listing

    return ls_files


def _listing_included_links(list_files: Callable[..., _Listing]) -> Callable[..., _Listing]:
    @functools.wraps(list_files)
    def ls_relative_files(relative_paths: list[str], source_path: Path) -> _Listing:
        listing = list_files(relative_paths, source_path)
        wanted = set(_included_files(source_path, relative_paths, _never))
        return _with(listing, source_path, wanted.difference(listing[0]))

    return ls_relative_files


def _packing_content(pack: Callable[..., Any]) -> Callable[..., Any]:
    @functools.wraps(pack)
    def create_bundle(source: Path, output_dir: Path, ls: list[str], ls_digest: str, *_: Any, **options: Any) -> Any:
        """A stored link would lead nowhere on another machine."""
        return pack(source, output_dir, ls, ls_digest, **{**options, "deref_symlinks": True})

    return create_bundle


def _never(path: Path) -> bool:
    return False


def _with(listing: _Listing, root: Path, added: set[str]) -> _Listing:
    if not added:
        return listing
    list_and_hash: Callable[..., _Listing] = import_module("flyte._code_bundle._utils").ls_relative_files
    return list_and_hash([*added.union(listing[0])], root)


def _included_files(root: Path, includes: Iterable[str], is_ignored: _IsIgnored) -> Iterator[str]:
    """The files, folders and patterns of `include`, under the names that they have below `root`."""
    names = {name for include in includes for name in (include, *getattr(include, "written", ()))}
    for name in names:
        if (path := _below(root, name)) is None:
            continue
        if Path(path).is_dir():
            yield from files_below(path, is_ignored)
        elif Path(path).is_file():
            yield path
        else:
            matches = map(Path, glob.glob(path))  # noqa: PTH207 (the SDK's rules for patterns)
            yield from (str(each) for each in matches if each.is_file() and not is_ignored(each))


def _below(root: Path, name: str) -> str | None:
    """`name` with the spelling of `root`, which may itself lie behind a link. None if it is elsewhere."""
    base = Path(root).absolute()
    path = Path(os.path.normpath(base / name))
    for spelling in (os.path.normpath(base), base.resolve()):
        if path.is_relative_to(spelling):
            return str(base / path.relative_to(spelling))
    return None


def files_below(top: str, is_ignored: _IsIgnored) -> Iterator[str]:
    """Follows links, but does not enter Git's folder or a virtual environment. Raises ValueError."""
    pending, repeated = [top], 0
    visited: set[str] = set()
    while pending:
        folder = pending.pop()
        if (real := os.path.realpath(folder)) in visited:
            repeated += 1
        visited.add(real)
        if repeated > MAX_REPEATED_FOLDERS:
            raise ValueError(
                f"symbolic links repeat more than {MAX_REPEATED_FOLDERS} folders of the code bundle, such as {real}; "
                "remove those links, or list them in .flyteignore"
            )
        try:
            files, folders = children(folder)
        except OSError:
            continue  # The SDK does not bundle a folder that it cannot list either.
        if folder != top and any(entry.name == "pyvenv.cfg" for entry in files):
            continue
        yield from (entry.path for entry in files if not is_ignored(Path(entry.path)))
        pending += [entry.path for entry in folders if entry.name != ".git" and not is_ignored(Path(entry.path))]
