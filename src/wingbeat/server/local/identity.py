"""The identity of `wingbeat up`: its data folder, wherever it is mounted and whatever the host is called."""

from __future__ import annotations

import socket
from pathlib import Path

from wingbeat.server.ownership.record import Owner


def identity_of(folder: Path) -> str:
    """Empty if no server has used the folder. A copy has the same `id`, but in another inode. Raises OSError."""
    try:
        return f"{(folder / 'id').read_text().strip()}-{(folder / 'id').stat().st_ino}"
    except (FileNotFoundError, NotADirectoryError):
        return ""


def is_gone(owner: Owner) -> bool:
    """Whether its data folder was on this host, and is no longer there."""
    try:
        return (
            bool(owner.folder) and owner.host == socket.gethostname() and identity_of(Path(owner.folder)) != owner.home
        )
    except OSError:
        return False
