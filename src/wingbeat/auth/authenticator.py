"""The extension point for ways to sign in."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Mapping

import msgspec

from wingbeat.auth.principal import Principal


class LoginFailed(Exception):
    """A single sign-on attempt did not succeed. `code` is an OAuth 2.0 error code."""

    def __init__(self, code: str, message: str) -> None:
        super().__init__(message)
        self.code = code


class Credentials(msgspec.Struct, frozen=True):
    """What a request presents."""

    bearer: str = ""
    cookies: Mapping[str, str] = {}
    address: str = ""
    """Of the client."""


Authenticator = Callable[[Credentials], Awaitable[Principal | None]]
"""Returns None for credentials of another kind, and raises Unauthenticated for invalid ones of its own kind.

It is called again every few seconds for each open stream, which ends if the caller has lost access."""
