"""Which files other processes open, in sandboxes too. It uses Linux's inotify, and reports nothing elsewhere."""

from __future__ import annotations

import contextlib
import ctypes
import os
import struct
from collections.abc import Iterable

_IN_OPEN = 0x20
_EVENT = struct.Struct("iIII")


class OpenedFiles:
    def __init__(self, folders: Iterable[str]) -> None:
        """Folders beyond the user's limit of watches are left out."""
        libc = ctypes.CDLL(None)
        self._folders: dict[int, str] = {}
        self._descriptor = libc.inotify_init1(os.O_NONBLOCK | os.O_CLOEXEC) if hasattr(libc, "inotify_init1") else -1
        if self._descriptor >= 0:
            self._folders = {libc.inotify_add_watch(self._descriptor, os.fsencode(x), _IN_OPEN): x for x in folders}
            self._folders.pop(-1, None)

    def read(self) -> list[str]:
        """The paths that were opened since the last call, oldest first."""
        paths = []
        with contextlib.suppress(BlockingIOError):
            while self._descriptor >= 0:
                events, offset = os.read(self._descriptor, 1 << 16), 0
                while offset < len(events):
                    watch, _, _, length = _EVENT.unpack_from(events, offset)
                    offset += _EVENT.size + length
                    if length and watch in self._folders:
                        name = events[offset - length : offset].rstrip(b"\0")
                        paths.append(f"{self._folders[watch]}/{os.fsdecode(name)}")
        return paths

    def close(self) -> None:
        if self._descriptor >= 0:
            os.close(self._descriptor)
