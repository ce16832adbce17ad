"""Uvicorn's HTTP/1 protocol with limits on request headers, which it would otherwise buffer without end."""

from __future__ import annotations

import asyncio

from uvicorn.protocols.http.httptools_impl import HttpToolsProtocol

MAX_HEADER_BYTES = 64 * 1024
HEADER_SECONDS = 30.0
_TOO_LARGE = f"the URL and headers are larger than {MAX_HEADER_BYTES} bytes; send less, or clear this site's cookies\n"


class BoundedHttp1(HttpToolsProtocol):
    _unparsed = 0
    """Bytes received since a request last made progress. This also bounds trailers."""
    _deadline: asyncio.TimerHandle | None = None

    def data_received(self, data: bytes) -> None:
        self._unparsed += len(data)
        super().data_received(data)
        if self._unparsed > MAX_HEADER_BYTES and not self.transport.is_closing():
            self.send_400_response(_TOO_LARGE)
        elif self._unparsed and self._deadline is None and (self.cycle is None or self.cycle.response_complete):
            self._deadline = self.loop.call_later(HEADER_SECONDS, self.transport.close)

    def on_headers_complete(self) -> None:
        if len(self.url) + sum(len(name) + len(value) for name, value in self.headers) > MAX_HEADER_BYTES:
            self._unparsed = MAX_HEADER_BYTES + 1
            raise ValueError(_TOO_LARGE)  # Stops the parser.
        self._progress()
        super().on_headers_complete()

    def on_body(self, body: bytes) -> None:
        self._progress()
        super().on_body(body)

    def send_400_response(self, msg: str) -> None:
        super().send_400_response(_TOO_LARGE if self._unparsed > MAX_HEADER_BYTES else msg)

    def connection_lost(self, exc: Exception | None) -> None:
        self._progress()
        super().connection_lost(exc)

    def _progress(self) -> None:
        self._unparsed = 0
        if self._deadline is not None:
            self._deadline.cancel()
            self._deadline = None
