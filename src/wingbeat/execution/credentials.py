"""Credentials of tasks and apps: signed tokens in the endpoint URL. See docs/decisions/0023-task-credentials.md."""

from __future__ import annotations

import base64
import hmac
import re
from typing import Literal

import msgspec

PREFIX = "wbt_"
CALLER_PREFIX = "wbc_"
"""Of the tokens with which an app acts as the user of a request."""
NO_CALLER = f"{CALLER_PREFIX}none"
"""Stands in for one where a request has no user: the SDK's apps refuse a request without any credential."""
_TOKEN = re.compile(PREFIX + r"[\w-]{16,}\.[0-9a-f]{0,64}")


class Workload(msgspec.Struct, frozen=True, array_like=True):
    """The holder of a token, which is valid while the holder is running."""

    kind: Literal["process", "run", "pod", "app"]
    org: str
    project: str
    domain: str
    name: str
    """Of the run, the reusable worker or the app."""
    launch: str = ""
    """The launch token of a process, or an app's `Revision.credential`."""

    def token(self, key: bytes) -> str:
        return sign(key, PREFIX, msgspec.json.encode(self))

    def endpoint(self, base: str, key: bytes) -> str:
        """The URL at which it calls the server; `base` itself without a key."""
        return f"{base.rstrip('/')}/{self.token(key)}" if key else base


def sign(key: bytes, prefix: str, payload: bytes) -> str:
    head = prefix + base64.urlsafe_b64encode(payload).decode().rstrip("=")
    return f"{head}.{_signature(key, head)}"


def verify(key: bytes, prefix: str, token: str) -> bytes | None:
    """The payload; None unless `sign` made the token with this key and prefix."""
    head, _, signature = token.partition(".")
    if not (token.isascii() and head.startswith(prefix) and hmac.compare_digest(signature, _signature(key, head))):
        return None
    return base64.urlsafe_b64decode(head.removeprefix(prefix) + "==")


def redact(text: str) -> str:
    """Viewers read logs and errors, in which the SDK may print its endpoint."""
    return _TOKEN.sub("***", text) if PREFIX in text else text


def _signature(key: bytes, head: str) -> str:
    return hmac.digest(key, head.encode(), "sha256").hex()
