"""What the processes of an observed task used outside its own folders. See machine/observation."""

from __future__ import annotations

import enum
from collections.abc import Collection, Iterable

import msgspec

from wingbeat.sdk.filesystem.states import UNKNOWN

OBSERVATION_FILE = "observation.json"
"""In the folder of an action, above those of its attempts."""
UNCHECKED = ""
"""The state of a file that was written, but need not be as it was left."""


class Access(enum.IntEnum):
    """The numbers are stored."""

    READ = 0
    """Also looked for, listed, or opened for writing and left as it was."""
    APPENDED = 1
    WRITTEN = 2
    """Changed in place, as a database is."""
    REPLACED = 3
    """Truncated, removed, or replaced by another file."""
    TOUCHED = 4
    """Of a folder that was not listed: it has gained or lost a name."""


class FileUse(msgspec.Struct, frozen=True, array_like=True):
    state: str
    """See sdk/filesystem/states.py. It is from before the first read, or from the end for a file that has changed."""
    access: Access
    at: float
    """When the launch ended."""


class Observation(msgspec.Struct, frozen=True, omit_defaults=True):
    """It covers all launches of its actions. Cache entries store it, so the fields are a stored format."""

    files: dict[str, FileUse] = {}
    """By absolute path. One that ends in a slash stands for the names in that folder."""
    bundle: frozenset[str] = frozenset()
    """The paths that were used in the code bundle, where `./` lists its top."""
    addresses: frozenset[str] = frozenset()
    """Those that it connected to, apart from the server's."""
    problem: str = ""
    """Why the record is incomplete. It then has nothing else."""
    absent: frozenset[str] = frozenset()
    """Those of `bundle` that were looked for in vain, and not created either."""

    @property
    def changed(self) -> list[str]:
        return [path for path, use in self.files.items() if use.access is not Access.READ]

    def without_reads_of(self, uris: Collection[str]) -> Observation:
        """They are those of files or folders."""
        prefixes = tuple(f"{uri.removeprefix('file://').rstrip('/')}/" for uri in uris if uri)
        files = {
            path: use
            for path, use in self.files.items()
            if use.access is not Access.READ or not f"{path}/".startswith(prefixes)
        }
        return msgspec.structs.replace(self, files=files)

    def with_unchecked_writes(self) -> Observation:
        """For a task that runs again, and so may be rewriting them."""
        unchecked = {path: msgspec.structs.replace(self.files[path], state=UNCHECKED) for path in self.changed}
        return msgspec.structs.replace(self, files=self.files | unchecked)


def parse_observation(data: bytes) -> Observation | None:
    """None for a missing or damaged record."""
    try:
        return msgspec.json.decode(data, type=Observation)
    except msgspec.MsgspecError:
        return None


def combined(parts: Iterable[Observation]) -> Observation:
    """As if one task had done it all. A file keeps the state from its last write."""
    files: dict[str, FileUse] = {}
    bundle: set[str] = set()
    addresses: set[str] = set()
    absent: set[str] = set()
    for part in parts:
        bundle |= part.bundle
        addresses |= part.addresses
        absent |= part.absent
        for path, use in part.files.items():
            files[path] = _both(files[path], use) if path in files else use
    return Observation(files, frozenset(bundle), frozenset(addresses), absent=frozenset(absent))


def _both(one: FileUse, other: FileUse) -> FileUse:
    earlier, later = sorted((one, other), key=lambda use: use.at)
    accesses = {one.access, other.access}
    if accesses == {Access.READ}:
        return earlier if one.state == other.state else FileUse(UNKNOWN, Access.READ, later.at)
    last_write = earlier if later.access is Access.READ else later
    is_plain = accesses in ({Access.APPENDED}, {Access.TOUCHED})
    access = one.access if is_plain else Access.REPLACED if Access.REPLACED in accesses else Access.WRITTEN
    return FileUse(last_write.state, access, last_write.at)
