"""The CLI's HTTP client. It uses the standard library, because importing httpx would slow every command."""

from __future__ import annotations

import html
import http.client
import re
import ssl
from collections.abc import Mapping
from urllib.parse import urlsplit

from wingbeat.sdk.remote.errors import server_message as server_message

FAILURES = (OSError, http.client.HTTPException)
_JSON = {"content-type": "application/json"}
"""Sent with a GET too, because the server then refuses in JSON."""


def request(
    endpoint: str,
    path: str,
    body: bytes | None = None,
    *,
    headers: Mapping[str, str] | None = None,
    timeout: float | None,
    limit: int | None = None,
    tls: ssl.SSLContext | None = None,
) -> tuple[int, bytes]:
    """POST a JSON `body`, or GET. Returns the status and at most `limit` bytes. Raises one of FAILURES."""
    url = urlsplit(endpoint)
    connection = (
        http.client.HTTPSConnection(url.netloc, timeout=timeout, context=tls)
        if url.scheme == "https"
        else http.client.HTTPConnection(url.netloc, timeout=timeout)
    )
    try:
        connection.request("POST" if body else "GET", path, body, {**_JSON, **(headers or {})})
        response = connection.getresponse()
        return response.status, response.read(limit)
    finally:
        connection.close()


def describe(status: int, body: bytes) -> str:
    """One line about a response that is not Wingbeat's, such as a proxy's error page."""
    text = body[:10_000].decode(errors="replace")
    if text.lstrip().startswith("<"):
        title = re.search(r"<title[^>]*>([^<]*)", text, re.IGNORECASE)
        text = html.unescape(title[1]) if title else ""
    text = " ".join(text.split())[:200]
    reason = f"HTTP {status} {http.client.responses.get(status, '')}".strip()
    return f"{reason}: {text}" if text.isprintable() and text not in reason else reason
