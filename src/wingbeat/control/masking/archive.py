"""Stores the values that the secrets of runs had."""

from __future__ import annotations

import contextlib
import hmac
import os
from collections.abc import Iterable, Sequence
from typing import Any

from cryptography.exceptions import InvalidTag
from cryptography.hazmat.primitives.ciphers.aead import AESGCM
from msgspec.structs import astuple

from wingbeat.auth import ALL_PROJECTS
from wingbeat.control.tenancy.secrets import Vault
from wingbeat.database import Connection, Database
from wingbeat.resources import RunId

_NONCE_BYTES = 12
_OF_RUN = (
    "SELECT sealed FROM run_secrets JOIN secret_values USING (project, digest) "
    "WHERE org = ? AND project = ? AND domain = ? AND run = ?"
)


class SecretArchive:
    """Which values each run has used, so that they stay masked after a rotation.

    A value is stored once per project, encrypted with a key that derives from the vault's. Pruning deletes it with the
    last run that used it. One that this key cannot decrypt is skipped."""

    def __init__(self, db: Database, vault: Vault) -> None:
        self._db = db
        self._cipher = AESGCM(vault.derive("values of used secrets"))
        self._digest_key = vault.derive("digests of used secrets")

    async def add(self, run: RunId, values: Iterable[bytes]) -> None:
        sealed = {hmac.digest(self._digest_key, value, "sha256").hex(): self._seal(value) for value in values}

        def job(c: Connection) -> None:
            for digest, data in sealed.items():
                c.execute(
                    "INSERT INTO secret_values (project, digest, sealed) VALUES (?, ?, ?) ON CONFLICT DO NOTHING",
                    (run.project, digest, data),
                )
                c.execute(
                    "INSERT INTO run_secrets (org, project, domain, run, digest) VALUES (?, ?, ?, ?, ?) "
                    "ON CONFLICT DO NOTHING",
                    (*astuple(run), digest),
                )

        await self._db.write(job)

    async def of_run(self, run: RunId) -> frozenset[bytes]:
        return await self._read(_OF_RUN, astuple(run))

    async def of_project(self, project: str) -> frozenset[bytes]:
        """`project` may be `ALL_PROJECTS`."""
        if project == ALL_PROJECTS:
            return await self._read("SELECT sealed FROM secret_values", ())
        return await self._read("SELECT sealed FROM secret_values WHERE project = ?", (project,))

    def digest_of(self, values: Iterable[bytes]) -> str:
        """Equal for equal sets of values. Without the key, it confirms no guess."""
        digests = sorted(hmac.digest(self._digest_key, value, "sha256") for value in values)
        return hmac.digest(self._digest_key, b"".join(digests), "sha256").hex()[:16] if digests else ""

    def _seal(self, value: bytes) -> bytes:
        nonce = os.urandom(_NONCE_BYTES)
        return nonce + self._cipher.encrypt(nonce, value, None)

    async def _read(self, sql: str, parameters: Sequence[Any]) -> frozenset[bytes]:
        values = set()
        for (stored,) in await self._db.read(lambda c: c.query(sql, parameters)):
            sealed = bytes(stored)
            with contextlib.suppress(InvalidTag):
                values.add(self._cipher.decrypt(sealed[:_NONCE_BYTES], sealed[_NONCE_BYTES:], None))
        return frozenset(values)
