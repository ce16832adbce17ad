"""Where the files of an image are for its tasks: in the working folder what lies where code runs in the image, at its
own absolute path everything else.
"""

from __future__ import annotations

import posixpath
from pathlib import Path

from wingbeat.images.variables import HOMES

Pairs = tuple[tuple[str, str], ...]


def files_and_view(tree: Path, workdir: str) -> tuple[Pairs, Pairs]:
    """Of an image's tree: folders whose content goes into the working folder, and folders that are seen at the absolute
    path named second. Folders of this computer's own name are seen with what the image adds, one level down."""
    homes = tuple(dict.fromkeys((*HOMES, workdir.rstrip("/")))) if workdir.strip("/") else HOMES
    files = [(str(tree / home.lstrip("/")), ".") for home in homes if _inside(tree, home)]
    view: list[tuple[str, str]] = []
    for entry in sorted(tree.iterdir()) if tree.is_dir() else ():
        if not entry.is_dir() or entry.is_symlink():
            continue
        path = f"/{entry.name}"
        if path in HOMES or (path == "/home" and {p.name for p in entry.iterdir()} <= {"flyte"}):
            continue
        if Path(path).is_dir():
            # This computer has such a folder: what the image brings stands beside what is in it.
            view += [
                (str(child), posixpath.join(path, child.name)) for child in sorted(entry.iterdir()) if _folder(child)
            ]
        else:
            view.append((str(entry), path))
    return tuple(files), tuple(pair for pair in view if pair[1] not in HOMES)


def _inside(tree: Path, path: str) -> bool:
    """Whether it is a folder of the image. The server copies it, and so must not follow the image's links."""
    folder = tree.resolve() / path.lstrip("/")
    return folder.is_dir() and folder.resolve() == folder


def _folder(path: Path) -> bool:
    return path.is_dir() and not path.is_symlink()
