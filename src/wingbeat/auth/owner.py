"""Authenticates whoever can read the data folder as an admin of all projects."""

from __future__ import annotations

import hmac
import os
import secrets
from pathlib import Path

from wingbeat.auth.authenticator import Credentials
from wingbeat.auth.principal import ALL_PROJECTS, Principal, Role

OWNER_PREFIX = "wbo_"
TOKEN_FILE = Path("auth", "owner.token")
"""Relative to the data folder."""


def owner_headers(data_dir: Path) -> dict[str, str]:
    """For requests to the server of this folder; empty if it has never required authentication."""
    try:
        return {"authorization": f"Bearer {(data_dir / TOKEN_FILE).read_text().strip()}"}
    except OSError:
        return {}


class OwnerLogin:
    """Writes a new token at each start, so a backup or a program that held the port meanwhile has no valid one."""

    def __init__(self, data_dir: Path, user: str) -> None:
        self._token = f"{OWNER_PREFIX}{secrets.token_hex(32)}".encode()
        self._principal = Principal(f"owner:{user}", {ALL_PROJECTS: Role.ADMIN})
        path = data_dir / TOKEN_FILE
        path.parent.mkdir(mode=0o700, exist_ok=True)
        with open(os.open(path, os.O_WRONLY | os.O_CREAT | os.O_TRUNC, 0o600), "wb") as file:
            file.write(self._token)

    async def authenticate(self, credentials: Credentials) -> Principal | None:
        return self._principal if hmac.compare_digest(credentials.bearer.encode(), self._token) else None
