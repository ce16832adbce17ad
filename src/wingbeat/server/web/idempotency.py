"""Performs a change once, however often its request is sent with the same `Idempotency-Key` header."""

from __future__ import annotations

import asyncio
import hmac
import logging
import os
import sys
import time
from collections.abc import Callable
from functools import partial
from typing import Any

import msgspec
from connectrpc.code import Code
from cryptography.hazmat.primitives.ciphers.aead import AESGCM

from wingbeat.auth import caller
from wingbeat.database import Connection, Database, DatabaseUnavailable
from wingbeat.server.web.asgi import ASGIApp, Message, Receive, Scope, Send, buffered, content_type_of, respond_error

log = logging.getLogger(__name__)

KEPT_SECONDS = 86_400
WAIT_SECONDS = 30.0
"""How long a repeat waits for the response to the first request."""
POLL_SECONDS = 0.1
_NONCE_BYTES = 12
OTHER_VALUES = (
    "this request was already sent with other values, and may have taken effect; check the result before you start over"
)
NO_OUTCOME = "this request is still in progress, or a restart interrupted it; check the result before you start over"


class _Response(msgspec.Struct):
    status: int = 0
    headers: list[tuple[bytes, bytes]] = []
    body: bytes = b""

    async def record(self, message: Message) -> None:
        if message["type"] == "http.response.start":
            self.status = message["status"]
            self.headers = list(message["headers"])
        else:
            self.body += message.get("body", b"")

    async def send(self, send: Send) -> None:
        await send({"type": "http.response.start", "status": self.status, "headers": self.headers})
        await send({"type": "http.response.body", "body": self.body})


class _Claim:
    """The row of one key. All that it stores depends on `secret`, which nobody can derive without the client's key."""

    def __init__(self, secret: bytes, request: bytes) -> None:
        self.id = hmac.digest(secret, b"id", "sha256").hex()
        self.request_digest = hmac.digest(secret, b"request\0" + request, "sha256").hex()
        self._cipher = AESGCM(hmac.digest(secret, b"response", "sha256"))

    def find(self, c: Connection) -> tuple[Any, ...] | None:
        rows = c.query("SELECT request_digest, response FROM idempotency_keys WHERE id = ?", (self.id,))
        return rows[0] if rows else None

    def take(self, c: Connection) -> bool:
        now = time.time_ns() // 1000
        c.execute("DELETE FROM idempotency_keys WHERE created_at < ?", (now - KEPT_SECONDS * 10**6,))
        insert = "INSERT INTO idempotency_keys VALUES (?, ?, NULL, ?) ON CONFLICT DO NOTHING"
        return c.execute(insert, (self.id, self.request_digest, now)) > 0

    def release(self, c: Connection) -> None:
        c.execute("DELETE FROM idempotency_keys WHERE id = ?", (self.id,))

    def complete(self, response: _Response, c: Connection) -> None:
        nonce = os.urandom(_NONCE_BYTES)
        sealed = nonce + self._cipher.encrypt(nonce, msgspec.msgpack.encode(response), None)
        c.execute("UPDATE idempotency_keys SET response = ? WHERE id = ?", (sealed, self.id))

    def unseal(self, sealed: bytes) -> _Response:
        plain = self._cipher.decrypt(sealed[:_NONCE_BYTES], sealed[_NONCE_BYTES:], None)
        return msgspec.msgpack.decode(plain, type=_Response)


class Idempotency:
    """Lets one request with a user's key reach its handler, and gives its response to the repeats.

    A key is claimed in the database before the handler runs, so this holds across replicas and restarts. A failure
    releases the key, for a corrected request. A request that is interrupted keeps it, as its effect is unknown.
    Requests hold secrets and responses hold API keys, so neither is readable in the database."""

    def __init__(self, db: Database, secret: bytes) -> None:
        self._db = db
        self._secret = secret

    def wrap(self, app: ASGIApp, scope: Scope) -> ASGIApp:
        """`app` handles a change. Only JSON requests take part, since the others may be streams."""
        key = next((value for name, value in scope["headers"] if name == b"idempotency-key"), b"")
        if not key or not content_type_of(scope).startswith(b"application/json"):
            return app
        secret = hmac.digest(self._secret, caller().name.encode() + b"\0" + key, "sha256")
        return partial(self._serve, app, secret)

    async def _serve(self, app: ASGIApp, secret: bytes, scope: Scope, receive: Receive, send: Send) -> None:
        body, receive = await buffered(receive, sys.maxsize)  # `receive` enforces the limit.
        claim = _Claim(secret, scope["path"].encode() + b"\0" + body)
        deadline = time.monotonic() + WAIT_SECONDS
        while True:
            earlier = await self._db.read(claim.find)
            if earlier is None:
                if await self._take(claim):
                    response = await self._perform(claim, app, scope, receive)
                    return await response.send(send)
                continue
            request_digest, sealed = earlier
            if request_digest != claim.request_digest:
                return await respond_error(scope, send, 409, Code.ABORTED, OTHER_VALUES)
            if sealed is not None:
                return await claim.unseal(bytes(sealed)).send(send)
            if time.monotonic() > deadline:
                return await respond_error(scope, send, 409, Code.ABORTED, NO_OUTCOME)
            await asyncio.sleep(POLL_SECONDS)

    async def _take(self, claim: _Claim) -> bool:
        try:
            return await self._db.write(claim.take)
        except DatabaseUnavailable:
            # Revoking a key must work on a full disk. Handlers that need the database fail by themselves.
            return True

    async def _perform(self, claim: _Claim, app: ASGIApp, scope: Scope, receive: Receive) -> _Response:
        response = _Response()
        try:
            await app(scope, receive, response.record)
        except Exception:
            await self._settle(claim.release)
            raise
        await self._settle(partial(claim.complete, response) if response.status == 200 else claim.release)
        return response

    async def _settle(self, job: Callable[[Connection], None]) -> None:
        try:
            await self._db.write(job)
        except DatabaseUnavailable as error:
            log.warning("could not record the outcome of a request: %s", error)
