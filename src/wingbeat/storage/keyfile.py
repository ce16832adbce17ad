"""Keys that a data folder keeps for itself."""

from __future__ import annotations

import os
import secrets
from pathlib import Path

KEY_BYTES = 32


class KeyDamaged(Exception):
    """The file at `path` holds no key; the message says what to do."""

    def __init__(self, path: Path, message: str) -> None:
        super().__init__(message)
        self.path = path


def load_key(path: Path, remedy: str) -> bytes:
    """The 32 bytes in `path`; made, readable for its owner only, when there is none. `remedy` ends the error of a
    damaged one: what to do about it."""
    if not path.exists():
        # Whole or not there, whenever the power goes.
        new = path.with_name(f".{path.name}.new")
        with open(os.open(new, os.O_WRONLY | os.O_CREAT | os.O_TRUNC, 0o600), "wb") as file:
            file.write(secrets.token_bytes(KEY_BYTES))
            file.flush()
            os.fsync(file.fileno())
        new.rename(path)
    key = path.read_bytes()
    if len(key) != KEY_BYTES:
        raise KeyDamaged(path, f"{path} is corrupt ({len(key)} bytes, not {KEY_BYTES}): {remedy}")
    return key
