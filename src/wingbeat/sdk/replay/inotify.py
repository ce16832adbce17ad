"""Asks Linux which entries of a large tree have changed, so that a trace need not look at each of them."""

from __future__ import annotations

import os
import struct
import sys
import weakref
from importlib import import_module

_MODIFY, _CLOSE_WRITE, _MOVED, _CREATE, _DELETE, _OVERFLOW = 0x2, 0x8, 0xC0, 0x100, 0x200, 0x4000
_NAMING = _MOVED | _CREATE | _DELETE
_EVENT = struct.Struct("iIII")


class Inotify:
    """Reports each change in the watched folders, by any process of this machine, or says that it has lost some.

    A write to a mapped file is reported when the file is closed. Not thread-safe."""

    def __init__(self) -> None:
        """Raises OSError where there is no inotify, or the user's limit is reached."""
        try:
            self._libc = import_module("ctypes").CDLL(None)
        except ImportError as error:
            raise OSError(error) from error
        self._descriptor = self._libc.inotify_init1(os.O_NONBLOCK | os.O_CLOEXEC) if sys.platform == "linux" else -1
        if self._descriptor < 0:
            raise OSError("inotify is not available")
        weakref.finalize(self, os.close, self._descriptor)
        self._folders: dict[int, str] = {}

    def watch(self, folder: str) -> bool:
        """Returns whether it could."""
        watch = self._libc.inotify_add_watch(self._descriptor, os.fsencode(folder), _MODIFY | _CLOSE_WRITE | _NAMING)
        self._folders[watch] = folder
        return bool(watch >= 0)

    def drain(self) -> tuple[set[str], set[str]] | None:
        """Since the last call: the paths that may have changed, and the folders in which a name has. None if it has
        lost some."""
        paths, folders, is_complete = set(), set(), True
        while data := self._read():
            offset = 0
            while offset < len(data):
                watch, mask, _, length = _EVENT.unpack_from(data, offset)
                offset += _EVENT.size + length
                is_complete = is_complete and not mask & _OVERFLOW
                if length and (folder := self._folders.get(watch)):
                    name = os.fsdecode(data[offset - length : offset].rstrip(b"\0"))
                    paths.add(f"{folder.rstrip('/')}/{name}")
                    if mask & _NAMING:
                        folders.add(folder)
        return (paths, folders) if is_complete else None

    def _read(self) -> bytes:
        try:
            return os.read(self._descriptor, 1 << 16)
        except BlockingIOError:
            return b""
