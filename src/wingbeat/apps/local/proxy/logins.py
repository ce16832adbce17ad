"""Keeps the server's cookies and credentials away from apps, as `filter.lua` does in Envoy."""

from __future__ import annotations

import re

from wingbeat.apps.local.forward_auth import APP_COOKIE, SERVER_COOKIES

Headers = list[tuple[bytes, bytes]]
_APP = f"{APP_COOKIE}=".encode()
_OURS = (SERVER_COOKIES.encode(), _APP)


def take_session(headers: Headers) -> tuple[Headers, str]:
    """The request headers without our cookies, and the app session among those."""
    cookies = [part.strip() for name, value in headers if name == b"cookie" for part in value.split(b";")]
    session = next((part.removeprefix(_APP).strip() for part in cookies if part.startswith(_APP)), b"")
    others = b"; ".join(part for part in cookies if part and not part.startswith(_OURS))
    kept = [item for item in headers if item[0] != b"cookie"]
    return kept + ([(b"cookie", others)] if others else []), session.decode("latin-1")


def take_bearer(headers: Headers) -> tuple[Headers, str]:
    """The same for a credential of the server. An app's own bearer token stays."""
    found = re.fullmatch(rb"(?i:bearer) +(wb[a-z]_\S+)", dict(headers).get(b"authorization", b""))
    if found is None:
        return headers, ""
    return [item for item in headers if item[0] != b"authorization"], found[1].decode("latin-1")


def without_server_cookies(headers: Headers) -> Headers:
    """An app's response must not replace the web UI's session."""
    return [(name, value) for name, value in headers if name != b"set-cookie" or not value.startswith(_OURS[0])]
