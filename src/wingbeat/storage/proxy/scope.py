"""What the holder of a key may do in the storage. Paths are relative to its root. Pure."""

from __future__ import annotations

import posixpath

import msgspec

from wingbeat.sdk.filesystem.visibility import INCOMING
from wingbeat.storage.layout import OFFLOADED_INPUTS, UPLOADED, is_within, owner_of


class DataScope(msgspec.Struct, frozen=True):
    project: str | None
    """None for the whole storage, on a server without authentication."""
    domains: tuple[str, ...] = ()
    granted: tuple[str, ...] = ()
    """Files and folders of other projects that it may read."""

    def may_read(self, path: str) -> bool:
        return all(self._owns(form) or is_within(form, self.granted) for form in _forms(path))

    def may_write(self, path: str) -> bool:
        if self.project is None:
            return True
        return all(self._owns(form) and not _is_written_by_server(form) for form in _forms(path))

    def _owns(self, path: str) -> bool:
        return self.project is None or owner_of(path, self.domains) == self.project


def _forms(path: str) -> set[str]:
    """The path, and what Azure makes of it: a backslash separates names there, and their final dots may be dropped."""
    resolved = posixpath.normpath("/" + path.replace("\\", "/"))
    return {path, "/".join(name.rstrip(".") or name for name in resolved[1:].split("/"))}


def _is_written_by_server(path: str) -> bool:
    names = path.split("/")
    return names[0] in (*UPLOADED, INCOMING) or (names[0] != "raw" and OFFLOADED_INPUTS in names)
