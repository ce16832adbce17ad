"""Who holds an access key. Only the server knows, so the data process asks it over a socket pair.

A question is the key's id on one line. The answer is one line of JSON.
"""

from __future__ import annotations

import asyncio
import contextlib
import re
import socket
import threading
from collections.abc import Awaitable, Callable

import msgspec
from cachetools import TTLCache

from wingbeat.storage.protocol import StorageUnavailable
from wingbeat.storage.proxy.scope import DataScope

_KEY_ID = re.compile(r"[\w.-]{1,1000}", re.ASCII)
_CACHE_SECONDS = 1.0
"""How long a key outlives its holder."""


class AccessKey(msgspec.Struct, frozen=True):
    secret: str
    scope: DataScope


FindKey = Callable[[str], Awaitable[AccessKey | None]]
"""By its id, the key of a task or app that is running. Raises StorageUnavailable while that is not known."""


class _Answer(msgspec.Struct, frozen=True):
    is_ready: bool
    key: AccessKey | None = None


async def answer_questions(connection: socket.socket, finder: Callable[[], FindKey | None]) -> None:
    """The server's side, until the data process exits. `finder` returns None while the server is still starting."""
    reader, writer = await asyncio.open_connection(sock=connection)
    with contextlib.closing(writer), contextlib.suppress(ConnectionError):
        while question := await reader.readline():
            answer = _Answer(is_ready=False)
            if find := finder():
                with contextlib.suppress(StorageUnavailable):
                    answer = _Answer(is_ready=True, key=await find(question.decode().strip()))
            writer.write(msgspec.json.encode(answer) + b"\n")


class AccessKeys:
    """The data process's side. Threads share it, and one question is open at a time."""

    def __init__(self, connection: socket.socket) -> None:
        self._connection = connection
        self._answers = connection.makefile("rb")
        self._lock = threading.Lock()
        self._recent: TTLCache[str, AccessKey] = TTLCache(4096, _CACHE_SECONDS)

    def find(self, key_id: str) -> AccessKey | None:
        """None unless a running task or app holds the key. Raises StorageUnavailable while the server cannot tell."""
        if not _KEY_ID.fullmatch(key_id):
            return None
        with self._lock:
            key = self._recent.get(key_id)
            if key is None and (key := self._ask(key_id)):
                self._recent[key_id] = key
        return key

    def _ask(self, key_id: str) -> AccessKey | None:
        with contextlib.suppress(OSError, msgspec.DecodeError):
            self._connection.sendall(f"{key_id}\n".encode())
            answer = msgspec.json.decode(self._answers.readline(), type=_Answer)
            if answer.is_ready:
                return answer.key
        raise StorageUnavailable("the server cannot check the key at the moment; try again")
