"""Removes what killed writers in sandboxes have staged. See `sdk/staging.py` for the links that they leave."""

from __future__ import annotations

import contextlib
import os
import re
from pathlib import Path

from wingbeat.sdk import staging
from wingbeat.sdk.trees import MOUNT_STAGING
from wingbeat.storage.descriptors import open_folder

_STAGED_NAME = re.compile(r"[0-9a-f]{24}(\..*)?", re.DOTALL)


def sweep_projects(root: str) -> None:
    with contextlib.suppress(OSError):
        for project in list(Path(root, staging.INCOMING, staging.PROJECTS).iterdir()):
            with contextlib.suppress(OSError), open_folder(project, ()) as links:
                for name in os.listdir(links):  # noqa: PTH208
                    with contextlib.suppress(OSError):
                        _sweep_link(root, links, name)


def _sweep_link(root: str, links: int, name: str) -> None:
    """A task wrote the link, so it may lead only to a staged entry of the same name."""
    if staging.is_new(links, name):
        return
    parts = os.readlink(name, dir_fd=links).split("/")
    if _STAGED_NAME.fullmatch(name) and parts[-1] == MOUNT_STAGING and not {"", ".."} & set(parts):
        with contextlib.suppress(FileNotFoundError, NotADirectoryError), open_folder(root, parts) as folder:
            if not staging.remove_abandoned(folder, name):
                return
    os.unlink(name, dir_fd=links)
