"""The CLI's HTTP client. It uses the standard library, because importing httpx would slow every command."""

from __future__ import annotations

import http.client
from collections.abc import Mapping
from urllib.parse import urlsplit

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
) -> tuple[int, bytes]:
    """POST a JSON `body`, or GET. Returns the status and at most `limit` bytes. Raises one of FAILURES."""
    url = urlsplit(endpoint)
    kind = http.client.HTTPSConnection if url.scheme == "https" else http.client.HTTPConnection
    connection = kind(url.netloc, timeout=timeout)
    try:
        connection.request("POST" if body else "GET", path, body, {**_JSON, **(headers or {})})
        response = connection.getresponse()
        return response.status, response.read(limit)
    finally:
        connection.close()
