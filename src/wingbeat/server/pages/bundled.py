"""Serves the built web console: its HTML document and its assets, which are stored compressed."""

from __future__ import annotations

import gzip
import secrets
from functools import cache
from pathlib import Path

from wingbeat.server.pages.markup import join, tag
from wingbeat.server.pages.responses import PAGE_POLICY, Answer, Problem, Request

BUNDLE = Path(__file__).with_name("bundle")
_TYPES = {".js": "text/javascript; charset=utf-8", ".css": "text/css; charset=utf-8"}


@cache
def _files() -> dict[str, bytes]:
    files = {path.stem: path.read_bytes() for path in BUNDLE.glob("*.gz")}
    if not files:
        raise Problem(503, "The web console is not built", "In the source folder, run: make setup")
    return files


def console_page(**facts: str) -> Answer:
    """`facts` become meta elements. The nonce admits the component library's style elements, and no scripts."""
    nonce = secrets.token_urlsafe()
    meta = join(tag("meta", name=name, content=value) for name, value in {**facts, "style_nonce": nonce}.items())
    body = gzip.decompress(_files()["index.html"]).replace(b"</head>", f"{meta}</head>".encode())
    policy = PAGE_POLICY.replace("style-src 'self'", f"style-src 'self' 'nonce-{nonce}'")
    return Answer(body, "text/html; charset=utf-8", policy)


def console_asset(request: Request, name: str) -> Answer:
    body, content_type = _files().get(name), _TYPES.get(Path(name).suffix)
    if body is None or content_type is None:
        raise Problem(404, "Page not found", "This file belongs to another version of the console; reload the page.")
    headers = [(b"vary", b"accept-encoding")]
    if b"gzip" in request.headers.get(b"accept-encoding", b""):
        headers.append((b"content-encoding", b"gzip"))
    else:
        body = gzip.decompress(body)
    return Answer(body, content_type, cache="public, max-age=31536000, immutable", more=tuple(headers))
