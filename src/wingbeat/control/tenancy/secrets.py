"""Secrets: written here, read by tasks, never given back. Encrypted at rest; the key is a file beside the database, so
that a copy of the database alone tells nothing."""

from __future__ import annotations

import contextlib
import datetime as dt
import hmac
import os
import re
from collections.abc import Iterable, Sequence
from pathlib import Path
from typing import Any, NamedTuple, Protocol, runtime_checkable

import msgspec
from cryptography.exceptions import InvalidTag
from cryptography.hazmat.primitives.ciphers.aead import AESGCM
from flyteidl2.secret.definition_pb2 import OverallStatus, Secret, SecretIdentifier, SecretMetadata, SecretStatus
from flyteidl2.secret.payload_pb2 import (
    CreateSecretResponse,
    DeleteSecretResponse,
    GetSecretResponse,
    ListSecretsResponse,
    UpdateSecretResponse,
)
from flyteidl2.secret.secret_connect import SecretService

from wingbeat.auth import ALL_PROJECTS, caller
from wingbeat.control.rpc import wire
from wingbeat.control.rpc.clock import now_micros
from wingbeat.control.rpc.errors import Exists, InvalidRequest, Missing
from wingbeat.control.rpc.lengths import check_lengths
from wingbeat.database import Database
from wingbeat.database.paging import UNLIMITED, Page, SortKey
from wingbeat.database.times import from_micros
from wingbeat.resources import RunId, normalize_org
from wingbeat.resources.ids import secret_names
from wingbeat.sdk.text import advice
from wingbeat.storage.keyfile import load_key

_NAME = re.compile(r"[-a-zA-Z0-9_]+")
_NONCE_BYTES = 12
_MAX_VALUE_BYTES = 1024 * 1024
_SCOPE = "org = ? AND project = ? AND domain = ?"

Key = tuple[str, str, str, str]
"""Organisation, project, domain, name."""


class KeyUnusable(Exception):
    """The key is not the one that the secrets were written with."""


class KeptSecret(msgspec.Struct, frozen=True):
    """What may be told of a secret."""

    key: Key
    type: int
    created: dt.datetime


class SecretKeeper(Protocol):
    """Where secrets are. `create` is False when there is one already, `update` and `delete` when there is none."""

    async def create(self, key: Key, value: bytes, type: int) -> bool: ...

    async def update(self, key: Key, value: bytes, type: int) -> bool: ...

    async def delete(self, key: Key) -> bool: ...

    async def get(self, key: Key) -> KeptSecret | None: ...

    async def list(self, org: str, project: str, domain: str, *, limit: int, offset: int) -> Sequence[KeptSecret]:
        """By name. An empty project or domain is any."""


class ScopedValue(NamedTuple):
    """The value of a secret, and the scope that has it, as PROJECT/DOMAIN. Either part may be empty."""

    value: bytes
    scope: str


@runtime_checkable
class SecretReader(Protocol):
    """A `SecretKeeper` whose values the server can read, so that it can mask them."""

    async def values(self, project: str) -> Sequence[bytes]:
        """Of the secrets of a project, or of `ALL_PROJECTS`, and of those that belong to no project."""


class Vault:
    """The encrypted table."""

    def __init__(self, db: Database, key_file: Path) -> None:
        self._db = db
        self._key_file = key_file
        self._master = load_key(key_file, "restore it from a backup, or move it away and recreate all secrets")
        self._cipher = AESGCM(self._master)

    def derive(self, purpose: str) -> bytes:
        """32 bytes that belong to `purpose`: always the same ones, and of no use to find the key or others of them."""
        return hmac.digest(self._master, purpose.encode(), "sha256")

    def _seal(self, key: Key, value: bytes) -> bytes:
        nonce = os.urandom(_NONCE_BYTES)
        return nonce + self._cipher.encrypt(nonce, value, "\0".join(key).encode())

    def _open(self, key: Key, sealed: bytes) -> bytes:
        try:
            return self._cipher.decrypt(sealed[:_NONCE_BYTES], sealed[_NONCE_BYTES:], "\0".join(key).encode())
        except InvalidTag:
            raise KeyUnusable(
                f"the secret {key[3]!r} cannot be decrypted: {self._key_file} is not the key it was encrypted with. "
                f"Restore that key, or create the secret again; {advice.DELETE_SECRET(_scope(key), secret=key[3])}"
            ) from None

    async def create(self, key: Key, value: bytes, type: int) -> bool:
        """False when there is one already."""
        at, sealed = now_micros(), self._seal(key, value)
        return bool(
            await self._db.write(
                lambda c: c.execute(
                    "INSERT INTO secrets (org, project, domain, name, value, type, created_at, updated_at) "
                    "VALUES (?, ?, ?, ?, ?, ?, ?, ?) ON CONFLICT DO NOTHING",
                    (*key, sealed, type, at, at),
                )
            )
        )

    async def update(self, key: Key, value: bytes, type: int) -> bool:
        sealed = self._seal(key, value)
        return bool(
            await self._db.write(
                lambda c: c.execute(
                    f"UPDATE secrets SET value = ?, type = ?, updated_at = ? WHERE {_SCOPE} AND name = ?",
                    (sealed, type, now_micros(), *key),
                )
            )
        )

    async def delete(self, key: Key) -> bool:
        return bool(await self._db.write(lambda c: c.execute(f"DELETE FROM secrets WHERE {_SCOPE} AND name = ?", key)))

    async def get(self, key: Key) -> KeptSecret | None:
        rows = await self._find(f"{_SCOPE} AND name = ?", key)
        return rows[0] if rows else None

    async def list(self, org: str, project: str, domain: str, *, limit: int, offset: int) -> Sequence[KeptSecret]:
        parts, params = ["org = ?"], [org]
        for column, value in (("domain", domain), ("project", project)):
            if value:
                parts.append(f"{column} = ?")
                params.append(value)
        tail = "ORDER BY name, domain, project LIMIT ? OFFSET ?"
        return await self._find(" AND ".join(parts), (*params, limit, offset), tail)

    async def _find(self, where: str, params: Iterable[Any], tail: str = "") -> Sequence[KeptSecret]:
        sql = f"SELECT org, project, domain, name, type, created_at FROM secrets WHERE {where} {tail}"
        rows = await self._db.read(lambda c: c.query(sql, tuple(params)))
        return [KeptSecret((o, p, d, name), type, from_micros(at)) for o, p, d, name, type, at in rows]

    async def resolve(self, org: str, project: str, domain: str, name: str) -> bytes:
        """The value for a task: that of the project, else of the domain, else the global one. Raises Missing."""
        return (await self._nearest(org, project, domain, name)).value

    async def _nearest(self, org: str, project: str, domain: str, name: str) -> ScopedValue:
        for scope in ((project, domain), ("", domain), ("", "")):
            key = (org, *scope, name)
            rows = await self._db.read(
                lambda c, key=key: c.query(  # type: ignore[misc]
                    f"SELECT value FROM secrets WHERE {_SCOPE} AND name = ?", key
                )
            )
            if rows:
                return ScopedValue(self._open(key, bytes(rows[0][0])), "/".join(scope))
        raise Missing(
            f"secret {name!r} not found in project {project}, domain {domain} or globally; "
            f"{advice.CREATE_SECRET(advice.Scope(project, domain), secret=name)}"
        )

    async def current(self, run: RunId, group: str, key: str) -> ScopedValue | None:
        """What a task of the run gets for a secret. None if that task fails instead."""
        for name in filter(_NAME.fullmatch, secret_names(group, key)):
            with contextlib.suppress(Missing, KeyUnusable):
                return await self._nearest(run.org, run.project, run.domain, name)
        return None

    async def given(self, run: RunId, group: str, key: str) -> Sequence[bytes]:
        """`current` as a `FindSecret`."""
        found = await self.current(run, group, key)
        return [found.value] if found else []

    async def values(self, project: str) -> Sequence[bytes]:
        """Those that can be decrypted."""
        rows = await self._db.read(lambda c: c.query("SELECT org, project, domain, name, value FROM secrets"))
        found = []
        for org, own, domain, name, sealed in rows:
            if project in (ALL_PROJECTS, own) or not own:
                with contextlib.suppress(KeyUnusable):
                    found.append(self._open((org, own, domain, name), bytes(sealed)))
        return found


class SecretApi(SecretService):  # type: ignore[misc]
    def __init__(self, keeper: SecretKeeper) -> None:
        self._keeper = keeper

    async def create_secret(self, request: Any, ctx: Any) -> Any:
        check_lengths(request)
        key, value = _key(request.id), _value(request.secret_spec)
        if not await self._keeper.create(key, value, request.secret_spec.type):
            raise Exists(f"secret {key[3]!r} already exists; {advice.DELETE_SECRET(_scope(key), secret=key[3])}")
        return CreateSecretResponse()

    async def update_secret(self, request: Any, ctx: Any) -> Any:
        key, value = _key(request.id), _value(request.secret_spec)
        if not await self._keeper.update(key, value, request.secret_spec.type):
            raise Missing(f"secret {key[3]!r} not found in this scope; {advice.LIST_SECRETS(_scope(key))}")
        return UpdateSecretResponse()

    async def get_secret(self, request: Any, ctx: Any) -> Any:
        key = _key(request.id)
        kept = await self._keeper.get(key)
        if kept is None:
            raise Missing(f"secret {key[3]!r} not found in this scope; {advice.LIST_SECRETS(_scope(key))}")
        return GetSecretResponse(secret=_message(kept))

    async def delete_secret(self, request: Any, ctx: Any) -> Any:
        key = _key(request.id)
        if not await self._keeper.delete(key):
            raise Missing(f"secret {key[3]!r} not found in this scope; {advice.LIST_SECRETS(_scope(key))}")
        return DeleteSecretResponse()

    async def list_secrets(self, request: Any, ctx: Any) -> Any:
        page = Page(map(SortKey, ("name", "domain", "project")), max(request.limit, 0) or UNLIMITED, request.token)
        scope = normalize_org(request.organization), request.project, request.domain
        every = await self._keeper.list(*scope, limit=UNLIMITED, offset=0)
        if (projects := caller().projects) is not None:
            every = [row for row in every if projects and row.key[1] in ("", *projects)]
        rows, token = page.select(every, lambda row: (row.key[3], row.key[2], row.key[1]))
        return ListSecretsResponse(secrets=[_message(row) for row in rows], token=token)


def _key(id: Any) -> Key:
    if not _NAME.fullmatch(id.name):
        raise InvalidRequest(f"the secret name {id.name[:100]!r} is not valid: use letters, digits, '-' and '_'")
    if id.project and not id.domain:
        raise InvalidRequest("a project-scoped secret also needs a domain")
    return normalize_org(id.organization), id.project, id.domain, id.name


def _scope(key: Key) -> advice.Scope:
    return advice.Scope(project=key[1], domain=key[2])


def _value(spec: Any) -> bytes:
    kind = spec.WhichOneof("value")
    if kind is None:
        raise InvalidRequest("the secret has no value")
    value = spec.string_value.encode() if kind == "string_value" else bytes(spec.binary_value)
    if len(value) > _MAX_VALUE_BYTES:
        raise InvalidRequest(f"the secret has {len(value)} bytes; the limit is {_MAX_VALUE_BYTES}")
    return value


def _message(kept: KeptSecret) -> Any:
    org, project, domain, name = kept.key
    return Secret(
        id=SecretIdentifier(organization=org, project=project, domain=domain, name=name),
        secret_metadata=SecretMetadata(
            created_time=wire.timestamp(kept.created),
            secret_status=SecretStatus(overall_status=OverallStatus.FULLY_PRESENT),
            type=kept.type,
        ),
    )
