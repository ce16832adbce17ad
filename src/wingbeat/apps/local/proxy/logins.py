"""Keeps apps from setting the server's cookies, as `filter.lua` does in Envoy."""

from __future__ import annotations

from wingbeat.apps.access import Headers
from wingbeat.apps.local.forward_auth import SERVER_COOKIES


def without_server_cookies(headers: Headers) -> Headers:
    """An app's response must not replace the web UI's session."""
    ours = SERVER_COOKIES.encode()
    return [(name, value) for name, value in headers if name != b"set-cookie" or not value.startswith(ours)]
