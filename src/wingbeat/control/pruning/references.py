"""What refers to what in the storage: found by the URIs in the bytes of messages, whatever message they are in.

An owner is what goes or stays as a whole: a run, or one upload. It owns folders, and all that is below them. Pure.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Hashable, Iterable
from typing import Generic, TypeVar

T = TypeVar("T", bound=Hashable)

_SHARD = re.compile(r"[a-z0-9]{2}/")
"""What outputs are spread by stands before the path of their run."""


def uri_pattern(base_uri: str) -> re.Pattern[bytes]:
    """A path ends where no path can go on; what follows it in a message may look like a part of it."""
    return re.compile(re.escape(base_uri.rstrip("/").encode()) + rb"/([^\x00-\x1f\x7f\"'<>]+)")


class Folders(Generic[T]):
    """Who owns which folder of the storage at `base_uri`."""

    def __init__(self, base_uri: str) -> None:
        self._base = base_uri.rstrip("/") + "/"
        self._owners: dict[str, T] = {}
        self._uri = uri_pattern(base_uri)

    def add(self, folder: str, owner: T) -> None:
        """`folder` is a URI; one outside of the storage is nobody's business here."""
        if folder.startswith(self._base):
            self._owners[folder.removeprefix(self._base).strip("/")] = owner

    def place(self, uri: str) -> tuple[T, str] | None:
        """Who owns the object, and the topmost folder of that owner that it is in."""
        path = uri.removeprefix(self._base)
        shard = _SHARD.match(path)
        for start in (0, shard.end()) if shard else (0,):
            end = path.find("/", start)
            while end >= 0:
                owner = self._owners.get(path[start:end])
                if owner is not None:
                    return owner, self._base + path[:end]
                end = path.find("/", end + 1)
        return None

    def named_in(self, data: bytes) -> set[T]:
        """The owners of all that `data` has the URIs of."""
        found: set[T] = set()
        for match in self._uri.finditer(data):
            path = match[1].decode(errors="replace")
            place = self.place(self._base + path)
            if place is not None:
                found.add(place[0])
                continue
            # The folder itself, perhaps with a byte or more of what follows it in the message.
            head, _, last = path.rpartition("/")
            head = f"{head}/" if head else ""
            found.update(
                owner for end in range(1, len(last) + 1) if (owner := self._owners.get(head + last[:end])) is not None
            )
        return found


def reached(first: Iterable[T], leads_to: Callable[[T], Iterable[T]]) -> set[T]:
    """All that is reached from `first`, itself included."""
    seen: set[T] = set()
    left = list(first)
    while left:
        each = left.pop()
        if each not in seen:
            seen.add(each)
            left.extend(leads_to(each))
    return seen
