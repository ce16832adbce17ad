"""Letting a server build images without downloading their packages again."""

from __future__ import annotations

import os
from pathlib import Path

from benchmarks.serving import Server


def cached(server: Server) -> Server:
    """With uv's cache of this user, and with its indexes: a new home would have everything downloaded."""
    server.env |= {name: value for name, value in os.environ.items() if name.startswith(("UV_", "PIP_", "SSL_CERT_"))}
    server.env.setdefault("UV_CACHE_DIR", str(Path.home() / ".cache" / "uv"))
    return server
