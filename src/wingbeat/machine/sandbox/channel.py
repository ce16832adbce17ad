"""JSON messages with file descriptors, over a Unix socket."""

from __future__ import annotations

import json
import os
import socket
from collections.abc import Sequence
from typing import Any

MAX_MESSAGE = 64 << 20
MAX_DESCRIPTORS = 250
LAUNCH, QUERY = b"l", b"?"
"""Purposes of a connection to the template."""


class Channel:
    def __init__(self, end: socket.socket) -> None:
        self.socket = end

    @classmethod
    def open(cls, template: socket.socket, purpose: bytes) -> Channel:
        """A new connection to the template. It takes one byte, so that many shims can share that socket."""
        ours, theirs = socket.socketpair()
        with theirs:
            socket.send_fds(template, [purpose], [theirs.fileno()])
        return cls(ours)

    def send(self, message: dict[str, Any], descriptors: Sequence[int] = ()) -> None:
        data = json.dumps(message).encode()
        data = len(data).to_bytes(4, "big") + data
        sent = socket.send_fds(self.socket, [data], descriptors) if descriptors else 0
        if sent < len(data):
            self.socket.sendall(data[sent:])

    def receive(self) -> tuple[dict[str, Any], list[int]]:
        """Raises EOFError when the other end is gone, and ValueError for a malformed message."""
        try:
            head, descriptors, _, _ = socket.recv_fds(self.socket, 4, MAX_DESCRIPTORS)
            size, data = int.from_bytes(head, "big"), b""
            while size <= MAX_MESSAGE and (part := self.socket.recv(size - len(data)) if len(data) < size else b""):
                data += part
        except ConnectionResetError:
            raise EOFError from None
        if not size or len(data) < size:
            raise EOFError
        for descriptor in descriptors:
            os.set_inheritable(descriptor, False)
        return dict(json.loads(data)), descriptors
