"""What an image stores below `~`, for its tasks and apps.

In a sandbox, HOME is the working directory, which gets a copy. Under `--isolation host`, tasks may also rely on the
user's real home. There HOME is a *merged home*: a folder with links to the image's files, and to everything else in the
real home. What tasks add to it moves to the real home when none of them is running.
"""

from __future__ import annotations

import contextlib
import os
import shutil
from collections.abc import Sequence
from pathlib import Path

import structlog

from wingbeat.images.recipe import AnyLayer, Commands, CopyConfig
from wingbeat.images.variables import HOMES, below_home
from wingbeat.machine.launch.variables import CACHE_FOLDERS
from wingbeat.sdk.filesystem.removal import remove_tree

log = structlog.get_logger("wingbeat.images")


def writes_home(layers: Sequence[AnyLayer]) -> bool:
    """Whether an image may have more below `~` than code for the working directory."""
    return any(_writes_home(layer) for layer in layers)


def _writes_home(layer: AnyLayer) -> bool:
    if isinstance(layer, CopyConfig):
        first = os.path.normpath(layer.target).partition("/")[0]
        return below_home(layer.target) is not None or (first.startswith(".") and first != ".")
    return isinstance(layer, Commands) and layer.installs


def home_folders(tree: Path) -> list[Path]:
    """Those of an image that are not empty. The last wins where they have the same file."""
    folders = (tree.resolve() / home.lstrip("/") for home in HOMES)
    return [folder for folder in folders if folder.is_dir() and folder.resolve() == folder and any(folder.iterdir())]


def relocated(path: str, folders: Sequence[Path], home: str) -> str:
    """Where a task finds a path of the image's home. Others stay as they are, because they may mean the host's."""
    below = below_home(path)
    return home + below if below is not None and any(os.path.lexists(f"{x}{below}") for x in folders) else path


def cache_folders(folders: Sequence[Path], home: str) -> dict[str, str]:
    """The variables that would lead a library away from a cache that the image has, each with that cache's path."""
    return {
        name: f"{home}/{cache}"
        for name, cache in CACHE_FOLDERS.items()
        if any(os.path.isdir(folder / cache) for folder in folders)
    }


class MergedHome:
    def __init__(self, path: Path, tree: Path, real: Path | None, *, private: Path) -> None:
        """`real` is None if the user has no home. Nothing is linked from or moved into `private`, the data folder."""
        self._path = path
        self._tree = tree.resolve()
        self._real = real
        self._private = private.resolve()

    def update(self, *, idle: bool) -> None:
        """Bring its links up to date. If it is `idle`, also restore the image's files, and move what tasks have added
        to the real home. Otherwise a task is about to start, so a failure raises OSError."""
        self._path.parent.mkdir(mode=0o700, exist_ok=True)
        self._path.mkdir(mode=0o700, exist_ok=True)
        pending = [("", [str(folder) for folder in home_folders(self._tree)])]
        while pending:
            folder, sources = pending.pop()
            try:
                pending += self._update_folder(folder, sources, idle)
            except OSError as error:
                if not idle:
                    raise
                log.warning("could not update an image's home", folder=f"{self._path}/{folder}", error=str(error))

    def _update_folder(self, folder: str, sources: list[str], idle: bool) -> list[tuple[str, list[str]]]:
        """Returns the image's subfolders, each with its sources."""
        merged, real = f"{self._path}/{folder}", f"{self._real}/{folder}"
        shared = self._real is not None and not Path(real).resolve().is_relative_to(self._private)
        links: dict[str, str] = {}
        with contextlib.suppress(OSError):
            links = {name: real + name for name in os.listdir(real) if shared}
        of_image: dict[str, list[str]] = {}
        """By name: the sources of a folder, or none for a file."""
        for entry in (entry for source in sources for entry in list(os.scandir(source))):
            if entry.is_dir(follow_symlinks=False):
                of_image.setdefault(entry.name, []).append(entry.path)
                links.pop(entry.name, None)
            else:
                of_image[entry.name], links[entry.name] = [], self._target(entry)
        folders = {name: paths for name, paths in of_image.items() if paths}
        for entry in list(os.scandir(merged)):
            name, target = entry.name, os.readlink(entry) if entry.is_symlink() else None
            if entry.is_dir(follow_symlinks=False) if name in folders else target and target == links.get(name):
                continue
            if target == real + name or (idle and name in of_image):
                remove_tree(entry)
            elif idle and shared and _move(entry.path, real + name, self._private):
                links[name] = real + name
        present = set(os.listdir(merged))
        for name in folders.keys() - present:
            os.mkdir(merged + name)
        for name in links.keys() - present:
            os.symlink(links[name], merged + name)
        return [(f"{folder}{name}/", paths) for name, paths in folders.items() if not os.path.islink(merged + name)]

    def _target(self, entry: os.DirEntry[str]) -> str:
        """The image's links stay links, and those into its home lead into this one."""
        if not entry.is_symlink():
            return entry.path
        target = os.readlink(entry)
        below = below_home(target)
        return target if below is None else f"{self._path}{below}"


def _move(source: str, target: str, private: Path) -> bool:
    """Files replace files and folders are merged, as if the task had written there. What cannot be moved stays."""
    pending = [(source, target)]
    try:
        os.makedirs(os.path.dirname(target), exist_ok=True)
        while pending:
            old, new = pending.pop()
            if Path(new).resolve().is_relative_to(private):
                raise PermissionError(f"{new} is in the data folder")
            if _is_folder(old) and _is_folder(new):
                pending += [(f"{old}/{name}", f"{new}/{name}") for name in os.listdir(old)]
            elif os.path.isdir(new) or (_is_folder(old) and os.path.lexists(new)):
                raise FileExistsError(f"{new} exists")
            else:
                shutil.move(old, new)
    except (OSError, RuntimeError) as error:
        log.warning("could not move a task's file to the home folder", path=source, error=str(error))
        return False
    return remove_tree(source)


def _is_folder(path: str) -> bool:
    return os.path.isdir(path) and not os.path.islink(path)
